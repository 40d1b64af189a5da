# Alert rules for Prometheus. Adjust the limits to your queues, for example if messages may wait for an hour.
groups:
  - name: rqfast
    rules:
      - alert: RqfastMessagesWait
        expr: max by (queue) (rqfast_oldest_ready_age_seconds) > 300
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }}: a ready message has waited for {{ $value | humanizeDuration }}"
          description: "Workers are missing, too few or too slow. See the panels Ready, Running and Handle time."

      # A program that calls claim itself may count nothing in rqfast_handled_total. Its work shows in the gauges of the
      # queue, which fall now and then. resets() counts these falls.
      - alert: RqfastNothingHandled
        expr: >-
          max by (queue) (rqfast_oldest_ready_age_seconds) > 600
          and on() (sum(rate(rqfast_handled_total[10m])) or vector(0)) == 0
          unless on(queue) resets(rqfast_messages{state=~"ready|waiting"}[10m]) > 0
          unless on(queue) resets(rqfast_oldest_running_age_seconds[10m]) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }}: messages are ready, but no metric has shown progress for 10 minutes"
          description: "Workers are stopped, cannot reach the database, or hang in their handlers."

      - alert: RqfastCannotBeRead
        expr: max by (queue) (rqfast_up) == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }} cannot be read"
          description: "The cluster has no leader, or the process that reads the queue cannot reach it. Workers wait and continue when it is back."

      - alert: RqfastDeadLetters
        expr: sum by (queue) (delta(rqfast_dead_letters[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} has new dead letters"
          description: "Look at their errors with rqfast dead list. Fix the cause, then redrive or drop them."

      - alert: RqfastHandlersFail
        expr: >-
          sum by (subscription) (rate(rqfast_handled_total{outcome=~"Retry|RetryAfter|Dead"}[15m]))
          / sum by (subscription) (rate(rqfast_handled_total[15m])) > 0.2
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.subscription }}: {{ $value | humanizePercentage }} of the deliveries fail"
          description: "A failing message blocks its group. The log of the worker has the tracebacks."

      - alert: RqfastLeasesLost
        expr: sum by (subscription) (increase(rqfast_leases_lost_total[15m])) > 5
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.subscription }} lost leases while its handlers were running"
          description: "A machine was suspended or is swapping, the database did not answer in time, or an operator released a group."

      - alert: RqfastPaused
        expr: sum by (queue) (rqfast_paused_groups) > 0
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "Queue {{ $labels.queue }} has had paused groups for 6 hours"
          description: "Their messages wait until you resume them, their subscription or the queue."

      # The last condition keeps this quiet while all messages of the queue are delayed.
      - alert: RqfastSubscriptionHasNoWorker
        expr: >-
          rqfast_subscription_oldest_age_seconds > 300
          and rqfast_subscription_workers == 0
          and rqfast_subscription_paused == 0
          and on(queue) rqfast_oldest_ready_age_seconds > 300
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Queue {{ $labels.queue }}: {{ $labels.subscription }} has messages, but no worker"
          description: "Start its worker, unless another program has taken over its groups. rqfast subscriptions shows the backlog."

      - alert: RqfastSubscriptionPaused
        expr: max by (subscription) (rqfast_subscription_paused) > 0
        for: 6h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.subscription }} has been paused for 6 hours"
          description: "Its messages wait until you run rqfast resume --subscription with its name."

# Unfinished: which groups have calls that a claim could overtake.


@cython.final
cdef class Unfinished:
    """The calls of a connection that had no result at one moment. Claims do not count, because they free no message."""

    # The lowest `Operation.made` in each group, in all groups, and among the admin operations, which may concern any group.
    cdef dict first_of_group
    cdef long long first
    cdef long long first_admin

    def __init__(self, list calls not None):
        cdef Operation call
        self.first_of_group = {}
        self.first = self.first_admin = LLONG_MAX
        for call in calls:
            if call.kind == IS_CLAIM:
                call = (<Claim>call).ack
            if call is None or call._awaited()._is_abandoned():
                continue
            if call.kind == IS_ADMIN:
                self.first_admin = min(self.first_admin, call.made)
            elif call.kind == IS_TRANSACTION:
                for part in _parts(call):
                    self._add(_group_of(part), call.made)
            else:
                self._add(_group_of(call), call.made)

    cdef int _add(self, str group, long long made) except -1:
        found = self.first_of_group.get(group)
        if found is None or made < <long long>found:
            self.first_of_group[group] = made
        self.first = min(self.first, made)
        return 0

    def hold(self, Claim claim not None):
        """Return whether a claim that found nothing must be sent again, behind earlier calls. That happens only once."""
        if claim.may_overtake or claim.is_held:
            return False
        claim.is_held = self._precede(claim)
        return claim.is_held

    cdef bint _precede(self, Claim claim) except -1:
        # True if a call for one of the claim's groups was made before it.
        if self.first_admin < claim.made:
            return True
        if claim.options.groups is None or self.first > claim.made:
            return self.first < claim.made
        groups = orjson.loads(claim.options.groups[1])
        if not claim._names_groups():
            low, high = groups
            groups = [group for group in self.first_of_group if low <= group < high]
        return any([self.first_of_group.get(group, LLONG_MAX) < claim.made for group in groups])


def hold_worker_claims(Batcher batcher not None):
    """Let the waiting claims of workers follow all calls for their groups so far."""
    cdef Claim claim
    for claim in batcher.calls.claims.to_list():
        if claim.is_workers:
            claim.follow_all()
            claim.is_held = True


cdef long long _first_made(list calls) except -1:
    # Return the lowest `made` among these calls, except claims without `ack=`. This runs for each batch with claims, for which
    # building an `Unfinished` with all groups would be too slow.
    cdef Operation call
    cdef long long first = LLONG_MAX
    for call in calls:
        if call.kind != IS_CLAIM or (<Claim>call).ack is not None:
            first = min(first, call.made)
    return first

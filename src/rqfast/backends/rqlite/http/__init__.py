"""Carries requests to the leader of a cluster, and says what each reply means."""

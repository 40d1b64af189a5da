# Writes the parameters of the statements for acks (sql/queue/settle.sql).


cdef object _seqs_of(list leases, bint nested):
    # [seq,..]
    cdef _JsonWriter seqs = _JsonWriter.__new__(_JsonWriter, nested)
    cdef Lease lease
    seqs.add(c'[')
    for lease in leases:
        seqs.add_integer(lease.seq)
        seqs.add(c',')
    seqs.close(c']')
    return seqs.parameter()


cdef object _by_token(list leases, bint nested):
    # {token:{seq:group,..},..}
    cdef _JsonWriter text = _JsonWriter.__new__(_JsonWriter, nested)
    cdef dict tokens = {}
    cdef list of_token = None
    cdef Lease lease
    token = None
    for lease in leases:
        if lease.token is not token:
            token = lease.token
            of_token = tokens.setdefault(token, [])
        of_token.append(lease)
    text.add(c'{')
    for token, of_token in tokens.items():
        text.add_key(token)
        text.add(c'{')
        for lease in of_token:
            text.add_integer_key(lease.seq)
            text.add_str(lease.group_id)
            text.add(c',')
        text.close(c'}')
        text.add(c',')
    text.close(c'}')
    return text.parameter()


cdef object _group_names(list groups, bint nested):
    # {group:0,..}
    cdef _JsonWriter names = _JsonWriter.__new__(_JsonWriter, nested)
    names.add(c'{')
    for group in groups:
        names.add_key(group)
        names.add(c'0')
        names.add(c',')
    names.close(c'}')
    return names.parameter()


cdef tuple _lease_fields(Lease lease):
    return lease.seq, lease.token, lease.group_id


cdef list _ack_rows(list leases):
    return [_lease_fields(lease) for lease in leases]

# Writes the parameters of the statements for acks (sql/queue/settle.sql).
#
# In a list of leases, None keeps the position of an ack that other statements apply.


cdef object _seqs_of(list leases, bint nested):
    # [seq,..]
    cdef _JsonWriter seqs = _JsonWriter.__new__(_JsonWriter, nested)
    cdef Lease lease
    seqs.add(c'[')
    for lease in leases:
        if lease is None:
            seqs.add_null()
        else:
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
        if lease is not None:
            if lease.token is not token:
                token = lease.token
                of_token = tokens.setdefault(lease._sent_token(), [])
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


cdef tuple _ack_row(Lease lease):
    row = lease.seq, lease._sent_token(), lease.group_id
    return row + (lease._run_id,) if lease._run_id else row


cdef list _ack_rows(list leases):
    return [None if lease is None else _ack_row(lease) for lease in leases]

# SeqRuns: the seqs of one `publish_many`, in little memory.

from cpython.buffer cimport PyBUF_WRITABLE, PyBuffer_Release, PyObject_GetBuffer

from array import array


@cython.final
cdef class SeqRuns:
    """A list of seqs that stores consecutive ones as a single run. So an endless source does not fill the memory.

    A finished run is two numbers: its distance from the run before it, and its length. Each takes a byte for every seven bits.

    Attributes:
        last: the last seq, or 0.
    """

    cdef readonly long long last
    cdef long long count
    # The length of the run that ends with `last`. It is not in `packed` yet.
    cdef long long length
    cdef long long packed_last
    cdef bytearray packed

    def __cinit__(self):
        self.packed = bytearray()

    def __len__(self):
        return self.count

    def to_array(self):
        """Return all seqs."""
        cdef long long at = 0, seq = 0, length, offset
        cdef uint64_t distance
        cdef Py_ssize_t place = 0
        cdef Py_buffer view
        seqs = array("q", [0]) * self.count
        PyObject_GetBuffer(seqs, &view, PyBUF_WRITABLE)
        try:
            while at < self.count:
                if place < len(self.packed):
                    distance = self._read(&place)
                    seq += -<long long>(distance >> 1) if distance & 1 else <long long>(distance >> 1)
                    length = <long long>self._read(&place)
                else:
                    seq, length = self.last - (self.length - 1), self.length
                for offset in range(length):
                    (<long long*>view.buf)[at + offset] = seq + offset
                at += length
                seq += length - 1
        finally:
            PyBuffer_Release(&view)
        return seqs

    cdef int _append(self, long long seq) except -1:
        cdef long long distance
        if self.length and seq - 1 != self.last:
            # A duplicate has the seq of an earlier message, so the distance can be negative. The lowest bit is its sign.
            distance = self.last - (self.length - 1) - self.packed_last
            self._write((<uint64_t>-distance << 1) | 1 if distance < 0 else <uint64_t>distance << 1)
            self._write(<uint64_t>self.length)
            self.packed_last, self.length = self.last, 0
        self.last = seq
        self.length += 1
        self.count += 1
        return 0

    cdef int _write(self, uint64_t number) except -1:
        while number > 127:
            self.packed.append(<unsigned char>(number & 127 | 128))
            number >>= 7
        self.packed.append(<unsigned char>number)
        return 0

    cdef uint64_t _read(self, Py_ssize_t* place) except? 0:
        cdef uint64_t number = 0, byte = 128
        cdef int shift = 0
        while byte > 127:
            byte = self.packed[place[0]]
            number |= (byte & 127) << shift
            place[0] += 1
            shift += 7
        return number

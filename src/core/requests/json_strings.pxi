# Finds and escapes the special bytes of JSON strings: quotes, backslashes and control characters.
#
# It tests a word of eight bytes at a time, and never reads past the end of a text.

cdef extern from *:
    """
    static CYTHON_INLINE uint64_t rqfast_special_bytes(const char* text) {
        const uint64_t ones = 0x0101010101010101ULL;
        uint64_t word;
        memcpy(&word, text, 8);
    #if PY_BIG_ENDIAN
        word = __builtin_bswap64(word);
    #endif
        /* The first XOR swaps the quote with the space, so one subtraction finds it with the control characters. */
        return (((word ^ (ones * 2)) - ones * 33) | ((word ^ (ones * 92)) - ones)) & ~word & (ones * 128);
    }

    static CYTHON_INLINE size_t rqfast_first_marked(uint64_t marks) {
    #if defined(__GNUC__)
        return (unsigned)__builtin_ctzll(marks) >> 3;
    #else
        return (size_t)((((marks & (~marks + 1)) >> 7) * 0x0001020304050607ULL) >> 56);
    #endif
    }
    """
    # Mark each special byte of a word with one bit. Ordinary bytes can be marked too, but only after a special one.
    uint64_t _special_bytes "rqfast_special_bytes"(const char* text) noexcept
    # Return the position of the first marked byte. There must be one.
    size_t _first_marked "rqfast_first_marked"(uint64_t marks) noexcept

cdef enum:
    WORD_SIZE = 8
    # Space for the longest escape of a byte: two backslashes, u and four digits.
    MAX_ESCAPE = 8

cdef struct Escapes:
    char text[256][MAX_ESCAPE]
    # How many bytes longer than one each text is.
    unsigned char extra[256]

# The escape of each byte in JSON text, and in JSON text inside a JSON string.
cdef Escapes _ESCAPES[2]


cdef int _set_escapes() except -1:
    cdef bytes once, twice
    cdef int byte
    for byte in range(256):
        once = _dumps(chr(byte))[1:-1] if byte < 128 else bytes([byte])
        twice = _dumps(once.decode())[1:-1] if byte < 128 else once
        for level, escape in enumerate((once, twice)):
            _ESCAPES[level].extra[byte] = len(escape) - 1
            memcpy(_ESCAPES[level].text[byte], PyBytes_AS_STRING(escape), len(escape))
    return 0


_set_escapes()


cdef inline const char* _next_special(const char* text, const char* end) noexcept:
    # Return `end` if there is none.
    cdef uint64_t marks
    while end - text >= WORD_SIZE:
        marks = _special_bytes(text)
        if marks:
            return text + _first_marked(marks)
        text += WORD_SIZE
    while text < end and not _ESCAPES[0].extra[<unsigned char>text[0]]:
        text += 1
    return text


cdef char* _escape(char* out, const char* text, const char* end, const Escapes* escapes) noexcept:
    # Return the end of the output, which needs room for MAX_ESCAPE times the text.
    # A fixed-size copy takes two instructions. The next copy overwrites the excess.
    cdef uint64_t marks
    cdef size_t at, byte
    while end - text >= WORD_SIZE:
        marks = _special_bytes(text)
        if marks and end - text < 2 * WORD_SIZE:
            break
        memcpy(out, text, WORD_SIZE)
        while marks:
            at = _first_marked(marks)
            byte = <unsigned char>text[at]
            memcpy(out + at, escapes.text[byte], MAX_ESCAPE)
            out += escapes.extra[byte]
            memcpy(out + at + 1, text + at + 1, WORD_SIZE)
            marks &= marks - 1
        out += WORD_SIZE
        text += WORD_SIZE
    while text < end:
        byte = <unsigned char>text[0]
        memcpy(out, escapes.text[byte], MAX_ESCAPE)
        out += 1 + escapes.extra[byte]
        text += 1
    return out

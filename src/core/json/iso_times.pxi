# Writes dates and times as ISO text, in the form of `isoformat` but several times as fast.

from cpython.datetime cimport date, datetime, get_utc, import_datetime, time, timedelta, timedelta_new
from cpython.unicode cimport PyUnicode_FromStringAndSize

import_datetime()

cdef object _UTC = get_utc()
cdef object _EPOCH = datetime(1970, 1, 1, tzinfo=_UTC)
cdef dict _TICKS_PER_SECOND = {"s": 1, "ms": 1_000, "us": 1_000_000, "ns": 1_000_000_000}

cdef enum:
    SECONDS_PER_DAY = 86400
    # The days from 1970 to 0001-01-01 and to 9999-12-31.
    FIRST_DAY = -719162
    LAST_DAY = 2932896
    JULIAN_DAY_OF_1970 = 2440588
    MAX_TIME_TEXT = 48


class DateOutOfRange:
    """A date before the year 1 or after 9999. It has no JSON form."""


cdef str _iso_text(object value):
    # Return None for other values, also for subclasses.
    cdef char text[MAX_TIME_TEXT]
    cdef char* end
    cdef datetime moment
    cdef timedelta offset
    if type(value) is time:
        return value.isoformat()
    if type(value) is not datetime and type(value) is not date:
        return None
    end = _write_date(text, (<date>value).year, (<date>value).month, (<date>value).day)
    if type(value) is datetime:
        moment = value
        end = _write_clock(end, c'T', 3600 * moment.hour + 60 * moment.minute + moment.second)
        end = _write_fraction(end, 1000 * moment.microsecond)
        offset = None if moment.tzinfo is None else moment.utcoffset()
        if offset is not None:
            if offset.microsecond:
                return value.isoformat()
            end = _write_offset(end, SECONDS_PER_DAY * offset.day + offset.second)
    return PyUnicode_FromStringAndSize(text, end - text)


def iso_texts(list ticks not None, str unit not None, zone=None):
    """Return ISO text for each number of units since 1970, which is how tables keep times. None stays None.

    The unit "D" gives dates. The units "s", "ms", "us" and "ns" give dates with times, in the tzinfo `zone` if any.
    """
    cdef long long per_second = 0 if unit == "D" else _TICKS_PER_SECOND[unit]
    cdef char text[MAX_TIME_TEXT]
    cdef char* end
    cdef long long tick, seconds, days
    cdef int offset = 0
    cdef Py_ssize_t at
    cdef list texts = [None] * len(ticks)
    for at in range(len(texts)):
        if ticks[at] is None:
            continue
        tick = ticks[at]
        seconds = tick // per_second if per_second else 0
        days = seconds // SECONDS_PER_DAY if per_second else tick
        if zone is not None and zone is not _UTC and FIRST_DAY - 1 <= days <= LAST_DAY + 1:
            offset = _offset_at(zone, days, seconds % SECONDS_PER_DAY)
            seconds += offset
            days = seconds // SECONDS_PER_DAY
        if not FIRST_DAY <= days <= LAST_DAY:
            texts[at] = DateOutOfRange()
            continue
        end = _write_day(text, days)
        if per_second:
            end = _write_clock(end, c'T', seconds % SECONDS_PER_DAY)
            end = _write_fraction(end, tick % per_second * (1_000_000_000 // per_second))
            if zone is not None:
                end = _write_offset(end, offset)
        texts[at] = PyUnicode_FromStringAndSize(text, end - text)
    return texts


def int96_texts(list values not None, str unit not None):
    """Return ISO text for each INT96 timestamp of Parquet, down to this unit. None stays None.

    A value has eight bytes of nanoseconds, and four of its Julian day. Some writers make the nanoseconds negative.
    """
    cdef long long per_second = 1_000_000_000, per_tick = per_second // _TICKS_PER_SECOND[unit]
    cdef char text[MAX_TIME_TEXT]
    cdef char* end
    cdef long long nanoseconds, seconds, days
    cdef bytes value
    cdef Py_ssize_t at
    cdef list texts = [None] * len(values)
    for at in range(len(texts)):
        value = values[at]
        if value is None:
            continue
        if len(value) != 12:
            raise ValueError(f"an INT96 timestamp must have 12 bytes, got {len(value)}")
        nanoseconds = <long long>_little_endian(value, 0, 8)
        seconds = nanoseconds // per_second
        days = <long long>_little_endian(value, 8, 12) - JULIAN_DAY_OF_1970 + seconds // SECONDS_PER_DAY
        if not FIRST_DAY <= days <= LAST_DAY:
            texts[at] = DateOutOfRange()
            continue
        end = _write_clock(_write_day(text, days), c'T', seconds % SECONDS_PER_DAY)
        end = _write_fraction(end, nanoseconds % per_second // per_tick * per_tick)
        texts[at] = PyUnicode_FromStringAndSize(text, end - text)
    return texts


cdef inline uint64_t _little_endian(const unsigned char* data, int start, int end) noexcept:
    cdef uint64_t number = 0
    cdef int at
    for at in range(end - 1, start - 1, -1):
        number = number << 8 | data[at]
    return number


cdef int _offset_at(object zone, int days, int seconds) except? -1:
    # The libraries disagree about zones in the far future, so Python decides. It cannot convert its first and last day.
    days = min(max(days, FIRST_DAY + 1), LAST_DAY - 1)
    cdef timedelta offset = (_EPOCH + timedelta_new(days, seconds, 0)).astimezone(zone).utcoffset()
    return SECONDS_PER_DAY * offset.day + offset.second


cdef inline char* _write_digits(char* out, char before, unsigned int number, int size) noexcept:
    cdef int at
    if before:
        out[0] = before
        out += 1
    for at in range(size - 1, -1, -1):
        out[at] = c'0' + number % 10
        number //= 10
    return out + size


cdef char* _write_day(char* out, long long days) noexcept:
    # Count from the first of March of the year 0, so that a leap day is the last day of its year.
    cdef unsigned int day = days + 719468
    cdef unsigned int centuries = (4 * day + 3) // 146097
    day -= 146097 * centuries // 4
    cdef unsigned int years = (4 * day + 3) // 1461
    day -= 1461 * years // 4
    cdef unsigned int month = (5 * day + 2) // 153
    day -= (153 * month + 2) // 5
    return _write_date(out, 100 * centuries + years + (month >= 10), (month + 2) % 12 + 1, day + 1)


cdef char* _write_date(char* out, unsigned int year, unsigned int month, unsigned int day) noexcept:
    return _write_digits(_write_digits(_write_digits(out, 0, year, 4), c'-', month, 2), c'-', day, 2)


cdef char* _write_clock(char* out, char before, unsigned int seconds) noexcept:
    out = _write_digits(out, before, seconds // 3600, 2)
    out = _write_digits(out, c':', seconds // 60 % 60, 2)
    return _write_digits(out, c':', seconds % 60, 2)


cdef char* _write_fraction(char* out, unsigned int nanoseconds) noexcept:
    if nanoseconds % 1000:
        return _write_digits(out, c'.', nanoseconds, 9)
    return _write_digits(out, c'.', nanoseconds // 1000, 6) if nanoseconds else out


cdef char* _write_offset(char* out, int seconds) noexcept:
    # Only historical offsets have seconds.
    return _write_clock(out, c'-' if seconds < 0 else c'+', abs(seconds)) - (0 if seconds % 60 else 3)

"""Durations and rates as people type them."""

import pytest

from rqfast.texts.units import parse_duration, parse_rate


def test_durations():
    seconds = {
        "0": 0,
        "1e3": 1000,
        ".5s": 0.5,
        "250ms": 0.25,
        "5m": 300,
        " 1h 30min ": 5400,
        "1.5 Days": 129600,
        "1w": 604800,
    }
    assert {text: parse_duration(text) for text in seconds} == seconds


@pytest.mark.parametrize("text", ["", "m", "-1", "-5m", "nan", "inf", "1h30", "1M", "1y", "1,5h", "1:30"])
def test_a_wrong_duration(text):
    with pytest.raises(ValueError, match="such as 90s"):
        parse_duration(text)


def test_rates():
    rates = {"100/m": (100, 60), "100/60": (100, 60), "5 / hour": (5, 3600), "1/0.5": (1, 0.5), "9/15m": (9, 900)}
    assert {text: parse_rate(text) for text in rates} == rates


@pytest.mark.parametrize("text", ["", "5", "5/", "/m", "0/m", "-1/m", "1.5/m", "5/0", "5/month", "5/inf"])
def test_a_wrong_rate(text):
    with pytest.raises(ValueError, match="such as 10/s"):
        parse_rate(text)

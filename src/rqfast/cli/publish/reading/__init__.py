"""Read the input of `rqfast publish` as a stream: bytes become text, then records, then messages."""

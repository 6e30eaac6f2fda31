"""Conversion of journal records to OpenTelemetry trace spans."""

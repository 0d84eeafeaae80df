"""The endurance test: `docs/design/endurance.md`."""

# Retention periods and background schedules are this many times shorter, so that 40 days pass in an hour.
TIME_SCALE = 960
DAY_SECONDS = 86_400 // TIME_SCALE

#!/bin/sh
# With FAKETIME_DONT_FAKE_MONOTONIC=1, libfaketime 0.9.10 (Debian 12) fails clock_nanosleep(CLOCK_MONOTONIC,
# TIMER_ABSTIME) with EINVAL, even if the offset is zero. Python 3.11's time.sleep then raises OSError. Seen on
# 2027-01-09:
#
#     0: Success
#     1: Invalid argument
#
# Shift only the clock of the server under test, or sleep with select.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq libfaketime=0.9.10-2.1 2>/dev/null
dpkg-deb --extract libfaketime_*.deb package
cat > sleep.c <<'C'
#include <stdio.h>
#include <string.h>
#include <time.h>

int main(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    puts(strerror(clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &now, NULL)));
}
C
cc -o sleep sleep.c
expected='0: Success
1: Invalid argument'
library=$(ls "$folder"/package/usr/lib/*/faketime/libfaketime.so.1)
seen=$(for flag in 0 1; do
    echo "$flag: $(LD_PRELOAD=$library FAKETIME=+0 FAKETIME_DONT_FAKE_MONOTONIC=$flag ./sleep)"
done)
echo "$seen"
[ "$seen" = "$expected" ] || { echo "The behaviour has changed" >&2; exit 1; }

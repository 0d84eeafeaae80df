#!/bin/sh
# libfaketime 0.9.10 (Debian 12) can change a running process's clock through FAKETIME_TIMESTAMP_FILE. Two things then
# differ from what the file says. A speed applies to all the time since the process started, so "+0s x2" makes the
# clock jump ahead by the process's age. And a later "+0s" without a speed keeps the old one, so the clock stays wrong
# and goes on gaining. Seen on 2027-01-05, in a process that is three seconds old:
#
#     +0s x2: ahead by 3 s
#     +0s, two seconds later: ahead by 5 s
#     +0s x1: ahead by 0 s
#
# Always name the speed, and subtract the jump from the offset.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
apt-get download -qq libfaketime=0.9.10-2.1 2>/dev/null
dpkg-deb --extract libfaketime_*.deb package
cat > clock.c <<'C'
#include <stdio.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Raw system calls, which this build of the library does not replace. */
static void wait_for(long seconds) {
    syscall(SYS_nanosleep, &(struct timespec){seconds, 0}, NULL);
}

static void set(const char *setting) {
    FILE *file = fopen("setting", "w");
    fprintf(file, "%s\n", setting);
    fclose(file);
}

static void show(const char *title) {
    struct timespec real, faked;
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &real);
    clock_gettime(CLOCK_REALTIME, &faked);
    long ms = (faked.tv_sec - real.tv_sec) * 1000 + (faked.tv_nsec - real.tv_nsec) / 1000000;
    printf("%s: ahead by %ld s\n", title, (ms + 100) / 1000);
}

int main(void) {
    time(NULL);
    wait_for(3);
    set("+0s x2");
    show("+0s x2");
    set("+0s");
    wait_for(2);
    show("+0s, two seconds later");
    set("+0s x1");
    show("+0s x1");
}
C
cc -o clock clock.c
echo +0s > setting
expected='+0s x2: ahead by 3 s
+0s, two seconds later: ahead by 5 s
+0s x1: ahead by 0 s'
library=$(ls "$folder"/package/usr/lib/*/faketime/libfaketime.so.1)
seen=$(LD_PRELOAD=$library FAKETIME_TIMESTAMP_FILE=$folder/setting FAKETIME_NO_CACHE=1 ./clock)
echo "$seen"
[ "$seen" = "$expected" ] || { echo "The behaviour has changed" >&2; exit 1; }

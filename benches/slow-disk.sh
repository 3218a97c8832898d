#!/usr/bin/env bash
# Runs a command in a directory on a slow disk, and prints how long it took and how often it flushed the disk's cache.
# The disk is ext4 on a loop device. Its image is served through FUSE, where each flush takes MILLISECONDS, even if the
# cache is empty. Reads and writes are not delayed. The command runs in bash, after an optional SETUP that is not measured.
# Needs Linux, root, cc and libfuse (Debian: libfuse3-dev).   benches/slow-disk.sh MILLISECONDS COMMAND [SETUP]
set -euo pipefail
milliseconds=$1
command=$2
setup=${3:-}
folder=$(mktemp -d)
cd "$folder"

clean_up() {
    cd "$folder"
    for mounted in disk slow; do
        # The loop device releases the image a moment after it is unmounted.
        while mountpoint --quiet $mounted && ! umount --quiet $mounted; do sleep 0.2; done
    done
    rm -r "$folder"
}
trap clean_up EXIT

cc -O2 -DDELAY_MS="$milliseconds" -o serve-image -x c - $(pkg-config --cflags --libs fuse3) <<'C'
#define FUSE_USE_VERSION 31
#include <fuse.h>
#include <unistd.h>

static int image;

static int get_attributes(const char *path, struct stat *attributes, struct fuse_file_info *file) {
    return fstat(image, attributes);
}

static int read_image(const char *path, char *data, size_t size, off_t offset, struct fuse_file_info *file) {
    return pread(image, data, size, offset);
}

static int write_image(const char *path, const char *data, size_t size, off_t offset, struct fuse_file_info *file) {
    return pwrite(image, data, size, offset);
}

static int flush_cache(const char *path, int only_data, struct fuse_file_info *file) {
    return usleep(DELAY_MS * 1000);
}

int main(int argc, char **argv) {
    struct fuse_operations operations = {
        .getattr = get_attributes, .read = read_image, .write = write_image, .fsync = flush_cache,
    };
    image = open("image", O_RDWR);
    return fuse_main(argc, argv, &operations, NULL);
}
C

truncate --size 8G image
mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 image
touch slow
./serve-image slow
mkdir disk
mount -o loop slow disk
device=$(basename "$(findmnt --noheadings --output SOURCE disk)")
flushes() { awk '{ print $16 }' "/sys/block/$device/stat"; }

cd disk
bash -c "$setup"
sync --file-system .
before=$(flushes)
TIMEFORMAT='%1R s'
time bash -c "$command"
echo "$(($(flushes) - before)) flushes of $milliseconds ms"

// @ts-check
// The peaks of the selected range: the largest batch of each bucket, if it is clearly larger than the batches around it.

/** @typedef {import('./history.js').Bucket} Bucket */

/**
 * If an earlier release has merged the batch, only its `record_bytes` are known, and `time` is the start of its bucket.
 * @typedef {{ time: number, revision: number | null, record_bytes: number, stored_bytes: number | null,
 *   leases: number | null, explanation: string }} LargestBatch
 */

/**
 * `usualBytes` is the mean size with which the batch is compared.
 * @typedef {LargestBatch & { usualBytes: number, bucket: Bucket }} Peak
 */

/** A batch is a peak if it has at least this multiple of the usual size. */
const MIN_TIMES_USUAL = 1.1;

/** @param {Bucket} bucket */
const meanBytes = (bucket) => bucket.record_bytes / bucket.batches;

/**
 * The peaks, largest first. The largest batch of the range is always the first, however little it stands out.
 * Like the server, this puts the oldest of equally large batches first.
 * @param {Bucket[]} buckets oldest first @returns {Peak[]}
 */
export function findPeaks(buckets) {
  const candidates = buckets.flatMap((bucket, i) => {
    // In a short range, a bucket can have just one batch, so the bucket before it counts too.
    const usualBytes = Math.min(meanBytes(bucket), meanBytes(buckets[i - 1] ?? bucket));
    return bucket.largest ? [{ ...bucket.largest, usualBytes, bucket }] : [];
  });
  return candidates
    .sort((a, b) => b.record_bytes - a.record_bytes)
    .filter((peak, rank) => rank === 0 || peak.record_bytes >= MIN_TIMES_USUAL * peak.usualBytes);
}

// @ts-check
// The peaks of the selected range: the largest batch of each bucket, if it is clearly larger than the batches around it.

/**
 * @typedef {import('./history.js').Bucket} Bucket
 * @typedef {{ time: number, revision: number | null, stored_bytes: number, record_bytes: number, leases: number,
 *   explanation: string }} LargestBatch
 */

/**
 * `bytes` is the size of the record, and `usualBytes` the mean size with which it is compared. `batch` is `null` if
 * the bucket has kept only that size. `time` is then the middle of the bucket.
 * @typedef {{ time: number, bytes: number, usualBytes: number, batch: LargestBatch | null, bucket: Bucket }} Peak
 */

/** A batch is a peak if it has at least this multiple of the usual size. */
const MIN_TIMES_USUAL = 1.1;

/** @param {Bucket} bucket */
const meanBytes = (bucket) => bucket.record_bytes / bucket.batches;

/**
 * The peaks, largest first. The largest batch of the range is always the first, however little it stands out.
 * @param {Bucket[]} buckets oldest first @param {LargestBatch | null} largest of all these buckets
 * @returns {Peak[]}
 */
export function findPeaks(buckets, largest) {
  const candidates = buckets.map((bucket, i) => ({
    time: bucket.largest?.time ?? (bucket.from_ms + bucket.to_ms) / 2,
    bytes: bucket.largest?.record_bytes ?? bucket.largest_bytes,
    // In a short range, a bucket can have just one batch, so the bucket before it counts too.
    usualBytes: Math.min(meanBytes(bucket), meanBytes(buckets[i - 1] ?? bucket)),
    batch: bucket.largest ?? null,
    bucket,
  }));
  // Among batches of equal size, the page must name the one that `leasehold sizes` names.
  const isLargest = (/** @type {Peak} */ peak) => Number(peak.time === largest?.time);
  return candidates
    .sort((a, b) => b.bytes - a.bytes || isLargest(b) - isLargest(a))
    .filter((peak, rank) => rank === 0 || peak.bytes >= MIN_TIMES_USUAL * peak.usualBytes);
}

// @ts-check
// Shows the peaks in the chart of sizes, and the largest batch as a button above that chart.

import { coveredBuckets } from './bucket-charts.js';
import { rem } from './chart.js';
import { colour } from './colours.js';
import { element, setText } from './dom.js';
import { bytes, dayAndClock } from './format.js';
import { isSelectionLoaded, loaded } from './history.js';
import { openPeak } from './peak-dialog.js';
import { findPeaks } from './peaks.js';
import { onChange } from './redraw.js';

/** Radius of the dot of a peak, and of the ring around the largest one, in rem. */
const DOT_RADIUS = 0.17;
const RING_RADIUS = 0.45;
/** A click up to this far from a dot or from the ring selects it, in rem. */
const REACH = 0.3;

/** The peaks of the selected range, largest first. There are none until that range is loaded. */
export function currentPeaks() {
  const { sizes } = loaded;
  return sizes && isSelectionLoaded() ? findPeaks(coveredBuckets(sizes)) : [];
}

export function startPeaks() {
  const button = element('largest');
  // A click right after the choice of a range must wait for the largest batch of that range.
  let isClicked = false;
  const update = () => {
    if (!isSelectionLoaded()) return;
    const peaks = currentPeaks();
    button.hidden = peaks.length === 0;
    if (peaks.length > 0) setText(button, `Largest: ${bytes(peaks[0].record_bytes)}`);
    if (isClicked) openPeak(peaks, 0);
    isClicked = false;
  };
  button.onclick = () => {
    isClicked = true;
    update();
  };
  onChange(['history'], update);
}

/** Draws each peak as a dot on a stem that rises from the usual size. @param {import('./chart-pointer.js').Plot} plot */
export function drawPeaks(plot) {
  const { ctx, bbox } = plot;
  const peaks = currentPeaks();
  const scale = rem(1) * devicePixelRatio;
  ctx.save();
  ctx.fillStyle = colour('--ink');
  // Where marks overlap, a click selects the last one, so the largest peak comes last.
  for (const [rank, peak] of [...peaks.entries()].reverse()) {
    // A peak from an earlier release has the start of its 10 minutes as its time, which can be before the first batch.
    const x = plot.valToPos(Math.max(peak.time, peak.bucket.from_ms) / 1e3, 'x', true);
    if (x < bbox.left - 1 || x > bbox.left + bbox.width + 1) continue;
    // A small delta can be below the axis, because the lowest line includes the bookkeeping.
    const [y, foot] = [peak.record_bytes, peak.usualBytes].map((size) => Math.min(plot.valToPos(size, 'y', true), bbox.top + bbox.height));
    ctx.globalAlpha = 0.25;
    ctx.fillRect(x - devicePixelRatio / 2, y, devicePixelRatio, foot - y);
    ctx.globalAlpha = 1;
    ctx.beginPath();
    ctx.arc(x, y, DOT_RADIUS * scale, 0, 2 * Math.PI);
    ctx.fill();
    if (rank === 0) {
      ctx.strokeStyle = colour('--ink');
      ctx.lineWidth = 1.5 * devicePixelRatio;
      ctx.beginPath();
      ctx.arc(x, y, RING_RADIUS * scale, 0, 2 * Math.PI);
      ctx.stroke();
    }
    const reach = (REACH + (rank === 0 ? RING_RADIUS : DOT_RADIUS)) * scale;
    plot.marks.push({
      left: x - reach,
      right: x + reach,
      top: y - reach,
      bottom: y + reach,
      describe: () => `${dayAndClock(peak.time)}: a batch of ${bytes(peak.record_bytes)}. Click to see why.`,
      open: () => openPeak(peaks, rank),
    });
  }
  ctx.restore();
}

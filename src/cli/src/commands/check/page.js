// Draws a run: uPlot has the time axis, the cursor and the selection, and this script draws the lanes into its canvas.
// Times are microseconds since the start of the run. Lengths are CSS pixels.

const SECOND = 1e6;
const MIN_RANGE = 1e3;
/** The height of a bar, and the distance from one line of bars to the next. */
const BAR = 16;
const LINE = 19;
/** Operations and outages that overlap get at most this many lines. */
const MAX_LINES = 6;
const MAX_PROCESSES = 40;
const MAX_LISTED_EVENTS = 200;
/** The list of events is scrolled so that this many lines are visible before a failure. */
const LINES_BEFORE_FAILURE = 4;
/** A shorter drag is a click. */
const MIN_DRAG = 8;
/** Deadlines are converted between clocks, so guards that overlap by less than this do not count. */
const ROUNDING = 10;
const AXIS_HEIGHT = 26;
/** About the width of a sheet of paper. page.css scales the chart to the exact width. */
const PRINT_WIDTH = 760;

const element = (id) => document.getElementById(id);
const data = JSON.parse(element('data').textContent);
const { bars, end } = data.chart;
const { failure } = data;
const events = data.chart.events.map((line) => ({ line, at: Math.round(parseFloat(line) * SECOND), process: line.split(/ {2,}/)[1] }));
const barsOf = (...kinds) => bars.filter((bar) => kinds.includes(bar.kind));
const ofProcess = (items, name) => items.filter((item) => item.process === name);

const timeText = (time) => `${(Math.floor(time / 1e3) / 1e3).toFixed(3)} s`;
const lengthText = (length) => (length < SECOND ? `${+(length / 1e3).toPrecision(3)} ms` : `${+(length / SECOND).toFixed(2)} s`);

// What is drawn

/** The times in which guards of two nodes are valid together. */
function findOverlaps() {
  const overlaps = [];
  let valid = [];
  for (const guard of barsOf('guard')) {
    valid = valid.filter((other) => other.to > guard.from + ROUNDING);
    for (const other of valid.filter((other) => other.process !== guard.process)) {
      overlaps.push({ from: guard.from, to: Math.min(guard.to, other.to), guards: [other, guard] });
    }
    valid.push(guard);
  }
  return overlaps;
}

/** The processes that get a lane. Of a large cluster, those are the ones to which most has happened. */
function chooseProcesses() {
  const all = data.chart.processes;
  if (all.length <= MAX_PROCESSES) return all;
  const weights = new Map();
  for (const bar of bars) weights.set(bar.process, (weights.get(bar.process) ?? 0) + 1);
  const weight = (name) => (/^(store|driver\d+)$/.test(name) ? bars.length : weights.get(name) ?? 0);
  const chosen = new Set(all.toSorted((a, b) => weight(b) - weight(a)).slice(0, MAX_PROCESSES));
  element('omissions').append(` The ${all.length - MAX_PROCESSES} nodes with the fewest changes have no lane.`);
  return all.filter((name) => chosen.has(name));
}

/** The lanes from top to bottom. One with a `title` begins a part of the chart. */
function makeLanes() {
  // The first title gives the label of a failure a line of its own.
  const lanes = failure ? [{ title: 'Failure' }] : [];
  if (data.group) {
    lanes.push(
      { title: `Partition ${data.group}` },
      { name: 'guards', bars: barsOf('guard'), minLines: 2 },
      { name: 'leases', bars: barsOf('lease', 'offer'), minLines: 2 },
      { name: 'outages', bars: barsOf('group-outage'), hasBudgets: true },
    );
  }
  lanes.push(
    { title: 'Cluster' },
    { name: 'outages', bars: barsOf('outage'), hasBudgets: true },
    { name: 'injected', bars: barsOf('operation'), events: ofProcess(events, 'cluster'), hasOuterLabels: true },
  );
  const roles = barsOf('role');
  const faults = barsOf('fault');
  for (const name of chooseProcesses()) {
    lanes.push({ name, bars: ofProcess(roles, name), faults: ofProcess(faults, name), events: ofProcess(events, name) });
  }
  return lanes;
}

function budgetText(bar) {
  if (bar.budget === undefined) return 'unavoidable with these faults';
  return bar.budget <= bar.from ? 'not justified by any fault' : `budget ${lengthText(bar.budget - bar.from)}`;
}

/** The labels of a bar, from the longest to the shortest. */
function labelsOf(bar) {
  if (bar.kind.endsWith('outage')) {
    const length = lengthText(bar.to - bar.from);
    const short = bar.text.endsWith('as planned') ? [`planned move, ${length}`, 'move'] : [`${length}, ${budgetText(bar)}`, length];
    return [`${bar.text} for ${length}, ${budgetText(bar)}`, ...short];
  }
  if (['guard', 'lease', 'offer'].includes(bar.kind)) return [`${bar.process}, ${bar.text}`, bar.process];
  return [bar.text, bar.text.split(/[,;]| from | to /)[0], bar.text.split(/[,; ]/)[0]];
}

function describe(bar) {
  const subject = { guard: 'guards of ', lease: 'lease of ', offer: 'lease of ', role: `${bar.process} `, fault: `${bar.process} `, 'group-outage': `${data.group} ` };
  const time = bar.to > bar.from ? `${timeText(bar.from)} to ${timeText(bar.to)}` : timeText(bar.from);
  return `${time}  ${subject[bar.kind] ?? ''}${labelsOf(bar)[0]}`;
}

// The range of time

/** The whole run, or the part that --from and --until select. Guards and leases can outlast the run. */
function wholeRange() {
  const last = data.is_violated ? end + 1.2 * data.lease_interval : end;
  const to = Math.max(MIN_RANGE, Math.min(last, data.until ?? last));
  return { from: data.from < to ? data.from : 0, to };
}

/** The time that leads to the violation, with the outage of its partition and the last operations before it. */
function violationRange() {
  const outage = barsOf('group-outage').findLast((bar) => bar.to >= end - data.lease_interval);
  const start = Math.min(outage?.from ?? end, end - data.lease_interval);
  const operation = barsOf('operation').find((bar) => bar.from >= start - 3 * data.lease_interval);
  return { from: Math.min(start, operation?.from ?? start) - data.lease_interval / 2, to: whole.to };
}

/** The time of a failed expectation, with the last operation before it. */
function failureRange() {
  const operation = barsOf('operation').findLast((bar) => bar.from <= failure.from && bar.from >= failure.from - 3 * data.lease_interval);
  const from = Math.min(operation?.from ?? failure.from, failure.from);
  const margin = Math.max((failure.to - from) / 3, data.lease_interval);
  return { from: from - margin, to: failure.to + margin };
}

function outageRange(outage) {
  const to = Math.max(outage.to, outage.budget ?? 0);
  const margin = (to - outage.from) / 3;
  return { from: outage.from - margin, to: to + margin };
}

function show({ from, to }) {
  const length = Math.min(Math.max(to - from, MIN_RANGE), whole.to - whole.from);
  const start = Math.max(whole.from, Math.min(from, whole.to - length));
  view = { from: start, to: start + length };
  element('range').textContent = `${timeText(view.from)} to ${timeText(view.to)}`;
  redraw();
  listEvents();
}

/** Multiplies the length of the range. It stays around the selected event, the violation or the failure, if one of these is in view. */
function zoom(requested) {
  const factor = Math.max(requested, MIN_RANGE / (view.to - view.from));
  const anchor = selected?.at ?? (data.is_violated ? end : failure?.limit ?? null);
  const centre = anchor !== null && anchor >= view.from && anchor <= view.to ? anchor : (view.from + view.to) / 2;
  show({ from: centre - (centre - view.from) * factor, to: centre + (view.to - centre) * factor });
}

function pan(share) {
  const distance = (view.to - view.from) * share;
  show({ from: view.from + distance, to: view.to + distance });
}

// Layout

const font = (weight = 400) => `${weight} 12px ${fontFamily}`;
const xOf = (time) => Math.max(-2, Math.min(((time - view.from) / (view.to - view.from)) * width, width + 2));
const isInView = (bar) => bar.to >= view.from && bar.from <= view.to;
const eventsInView = (list) => list.filter((event) => event.at >= view.from && event.at <= view.to);

function textWidth(text) {
  ruler.font = font();
  return ruler.measureText(text).width;
}

/** Gives each bar in view a box, on the first line of its lane that has room. Returns the height of all lanes. */
function layOut() {
  let top = 0;
  for (const lane of lanes) {
    lane.top = top;
    if (lane.title) {
      top += 26;
      continue;
    }
    const lineHeight = lane.hasBudgets ? LINE + 6 : LINE;
    const shown = lane.bars.filter(isInView);
    const lines = [];
    lane.boxes = shown.map((bar) => {
      const left = xOf(bar.from);
      const box = { bar, left, right: Math.max(xOf(bar.to), left + 2), roomFrom: 0, roomUntil: width };
      // A few operations get the room for their whole label.
      const label = lane.hasOuterLabels && shown.length <= 2 * MAX_LINES ? textWidth(bar.text) + 12 : 0;
      box.usedFrom = Math.min(left, width - label);
      box.usedUntil = Math.max(xOf(Math.max(bar.to, bar.budget ?? 0)), left + label);
      let line = lines.findIndex((last) => last.usedUntil <= box.usedFrom);
      if (line < 0) line = Math.min(lines.length, MAX_LINES - 1);
      if (lines[line]) {
        lines[line].roomUntil = box.usedFrom;
        box.roomFrom = label > 0 ? lines[line].usedUntil : left;
      }
      lines[line] = box;
      box.top = top + 4 + line * lineHeight;
      return box;
    });
    top += 5 + Math.max(lines.length, lane.minLines ?? 1) * lineHeight;
    const faults = lane.faults?.filter(isInView) ?? [];
    for (const bar of faults) {
      const left = xOf(bar.from);
      const previous = lane.boxes.at(-1);
      const follows = previous?.bar.kind === 'fault';
      if (follows) previous.roomUntil = left;
      lane.boxes.push({ bar, left, right: Math.max(xOf(bar.to), left + 2), top: top - 3, roomFrom: follows ? left : 0, roomUntil: width });
    }
    if (faults.length > 0) top += BAR - 2;
    if (lane.events) top += 8;
    lane.bottom = top;
  }
  return top;
}

// Drawing

/** A colour of page.css. Only a computed style has the result of `light-dark()`. */
function colour(name) {
  if (!colours.has(name)) {
    element('chart').style.color = `var(--${name})`;
    colours.set(name, getComputedStyle(element('chart')).color);
  }
  return colours.get(name);
}

function fill(ctx, name, left, top, right, bottom) {
  ctx.fillStyle = colour(name);
  ctx.fillRect(left, top, right - left, bottom - top);
}

function write(ctx, text, x, y, { ink = 'ink', weight = 400, align = 'left', maxWidth } = {}) {
  ctx.fillStyle = colour(ink);
  ctx.font = font(weight);
  ctx.textAlign = align;
  ctx.fillText(text, x, y, maxWidth);
}

function drawBar(ctx, lane, { bar, left, right, top }) {
  const bottom = top + BAR;
  const isDown = bar.kind === 'role' && bar.text.startsWith('down');
  if (bar.kind === 'fault' || isDown) {
    fill(ctx, 'fault', left, lane.top + 1, right, lane.bottom);
  } else if (bar.kind === 'role') {
    fill(ctx, bar.text === 'active' ? 'active' : 'field', left, top, right - 1, bottom);
  } else if (bar.kind === 'operation') {
    fill(ctx, 'fault', left, top, right, bottom);
    fill(ctx, 'operation', left, top, left + 2, bottom);
  } else if (lane.hasBudgets) {
    fill(ctx, 'outage', left, top, right, bottom);
    if (bar.budget === undefined) return;
    const limit = xOf(bar.budget);
    fill(ctx, 'soft', left, bottom + 3, limit, bottom + 4.5);
    fill(ctx, 'soft', limit - 1.5, bottom, limit, bottom + 7);
    if (bar.to > bar.budget) fill(ctx, right - limit > 12 ? 'bad-pale' : 'bad', limit, top, Math.max(right, limit + 6), bottom);
  } else if (bar.kind === 'offer') {
    ctx.strokeStyle = colour('accent');
    ctx.strokeRect(left + 0.5, top + 0.5, right - left - 1, BAR - 1);
  } else {
    fill(ctx, bar.kind, left, top, right, bottom);
    fill(ctx, 'accent', left, top, left + 1, bottom);
    if (bar.kind === 'lease') fill(ctx, 'accent', right, bottom, xOf(bar.to + data.max_skew), bottom + 2);
  }
}

/** Writes the longest label that fits: in its bar or after a short one, or else before the bar. */
function drawLabel(ctx, { bar, left, right, top, roomFrom, roomUntil }) {
  const start = (right - left < 20 ? right : Math.max(left, 0)) + 5;
  if (roomUntil - roomFrom < 20) return;
  const style = { ink: bar.kind === 'role' && ['up', 'standby'].includes(bar.text) ? 'soft' : 'ink' };
  const y = top + BAR / 2 + 1;
  for (const text of labelsOf(bar)) {
    const needed = textWidth(text) + 3;
    if (start + needed <= roomUntil) return write(ctx, text, start, y, style);
    if (left - needed - 3 >= roomFrom) return write(ctx, text, left - 4, y, { ...style, align: 'right' });
    if (bar.kind === 'operation' && roomUntil - needed >= roomFrom) return write(ctx, text, roomUntil - needed, y, style);
  }
}

function drawEvents(ctx, lane) {
  let last = -Infinity;
  for (const event of eventsInView(lane.events)) {
    const x = xOf(event.at);
    if (x < last + 2) continue;
    last = x;
    fill(ctx, 'soft', x - 1.5, lane.bottom - 7, x + 1.5, lane.bottom - 4);
  }
}

/** Marks the time in which two nodes serve, across the bars of both. */
function drawOverlaps(ctx) {
  const lane = lanes.find((lane) => lane.name === 'guards');
  for (const overlap of overlaps.filter(isInView)) {
    const left = xOf(overlap.from);
    const right = Math.max(xOf(overlap.to), left + 3);
    fill(ctx, 'overlap', left, lane.top + 1, right, lane.bottom - 1);
    ctx.strokeStyle = colour('bad');
    ctx.strokeRect(left, lane.top + 1.5, right - left, lane.bottom - lane.top - 3);
  }
}

function drawViolation(ctx, height) {
  const x = xOf(end);
  if (!data.is_violated || x < 0 || x > width) return;
  fill(ctx, 'after-end', x, 0, width, height);
  fill(ctx, 'bad', x - 0.75, 4, x + 0.75, height);
  const overlap = overlaps.at(-1);
  const texts = overlap ? [`two nodes serve for ${lengthText(overlap.to - overlap.from)}`, 'overlap'] : ['violation, which ends the run', 'violation'];
  const text = texts.find((text) => x + 1.15 * textWidth(text) + 5 < width);
  write(ctx, text ?? texts[1], text ? x + 5 : x - 5, 14, { ink: 'bad', weight: 600, align: text ? 'left' : 'right' });
}

/** Marks the limit of a failed expectation, and the time by which an outage has exceeded it. */
function drawFailure(ctx, height) {
  if (!failure) return;
  const x = xOf(failure.limit);
  if (failure.to > failure.limit) {
    for (const lane of lanes.filter((lane) => lane.hasBudgets)) {
      const boxes = lane.boxes.filter(({ bar }) => bar.from <= failure.limit && bar.to >= failure.to);
      for (const box of boxes) fill(ctx, 'bad-pale', x, box.top, xOf(failure.to), box.top + BAR);
    }
  }
  if (x < 0 || x > width) return;
  fill(ctx, 'bad', x - 0.75, 22, x + 0.75, height);
  const length = Math.min(1.15 * textWidth(failure.label), width);
  write(ctx, failure.label, Math.min(x, width - length), 14, { ink: 'bad', weight: 600, maxWidth: length });
}

function draw({ ctx, bbox }) {
  const height = bbox.height / uPlot.pxRatio;
  const rows = lanes.filter((lane) => !lane.title);
  ctx.save();
  ctx.translate(bbox.left, bbox.top);
  ctx.scale(uPlot.pxRatio, uPlot.pxRatio);
  ctx.textBaseline = 'middle';
  ctx.lineWidth = 1;
  for (const lane of lanes) {
    fill(ctx, 'line', -nameWidth, lane.top, width, lane.top + 1);
    if (lane.title) write(ctx, lane.title, -nameWidth, lane.top + 15, { weight: 700 });
    else write(ctx, lane.name, -nameWidth, lane.top + 13, { maxWidth: nameWidth - 6 });
  }
  ctx.beginPath();
  ctx.rect(0, 0, width, height);
  ctx.clip();
  for (const lane of rows) for (const box of lane.boxes) drawBar(ctx, lane, box);
  drawOverlaps(ctx);
  drawViolation(ctx, height);
  drawFailure(ctx, height);
  if (selected) fill(ctx, 'accent', xOf(selected.at) - 0.5, 0, xOf(selected.at) + 0.5, height);
  for (const lane of rows) {
    for (const box of lane.boxes) drawLabel(ctx, box);
    if (lane.events) drawEvents(ctx, lane);
  }
  ctx.restore();
}

function redraw() {
  const outerWidth = isPrinting ? PRINT_WIDTH : element('chart').clientWidth;
  width = outerWidth - nameWidth - 20;
  plot.batch(() => {
    plot.setSize({ width: outerWidth, height: layOut() + 2 * AXIS_HEIGHT });
    plot.setScale('x', { min: view.from / SECOND, max: view.to / SECOND });
  });
}

/** A canvas keeps its pixels on paper, so it is drawn again: for the width of a sheet, and in the light colours. */
function setPrinting(value) {
  isPrinting = value;
  document.documentElement.style.colorScheme = isPrinting ? 'light' : '';
  colours.clear();
  redraw();
}

function makePlot() {
  const axis = {
    scale: 'x',
    stroke: () => colour('soft'),
    font: font(),
    size: AXIS_HEIGHT,
    space: 85,
    ticks: { show: false },
    grid: { stroke: () => colour('line'), width: 1 },
    values: (_, times) => times.map((time) => `${+time.toFixed(6)} s`),
  };
  const options = {
    width: element('chart').clientWidth,
    height: 100,
    padding: [0, 20, 0, nameWidth],
    legend: { show: false },
    // The drag of uPlot does not work with touch.
    cursor: { y: false, bind: { mousedown: () => null, dblclick: () => null }, drag: { x: false, click: () => {} }, points: { show: false } },
    scales: { x: { time: false }, y: { range: [0, 1] } },
    axes: [axis, { show: false }, { ...axis, side: 0, grid: { show: false } }],
    series: [{}, {}],
    hooks: { draw: [draw] },
  };
  return new uPlot(options, [[whole.from / SECOND, whole.to / SECOND], [null, null]], element('chart'));
}

// The pointer, and the list of events

/** The lines of the events near a point, or else the description of the bar there. */
function textAt(x, y, reach) {
  const lane = lanes.find((lane) => y >= lane.top && y < lane.bottom);
  if (!lane) return '';
  const near = eventsInView(lane.events ?? []).filter((event) => Math.abs(xOf(event.at) - x) <= reach);
  if (near.length > 0 && y >= lane.bottom - 8 - reach) {
    const lines = near.slice(-5).map((event) => event.line);
    if (near.length > lines.length) lines.unshift(`${near.length - lines.length} earlier events here: zoom in to see them`);
    return lines.join('\n');
  }
  const boxes = lane.boxes.filter((box) => x >= box.left - reach && x <= box.right + reach && y >= box.top - 2 && y < box.top + LINE);
  return boxes.slice(-5).map((box) => describe(box.bar)).join('\n');
}

function handlePointer(over) {
  let start = null;
  const position = (event) => Math.max(0, Math.min(event.offsetX, width));
  const highlight = (left, length) => plot.setSelect({ left, width: length, top: 0, height: over.clientHeight }, false);
  const read = (event) => {
    element('details').textContent = textAt(event.offsetX, event.offsetY, event.pointerType === 'touch' ? 12 : 4);
  };
  over.onpointerdown = (event) => {
    if (event.button !== 0) return;
    start = position(event);
    over.setPointerCapture(event.pointerId);
    read(event);
  };
  over.onpointermove = (event) => {
    if (start === null) read(event);
    else highlight(Math.min(start, position(event)), Math.abs(position(event) - start));
  };
  over.onpointerup = () => {
    const { left, width: length } = plot.select;
    if (length >= MIN_DRAG) show({ from: plot.posToVal(left, 'x') * SECOND, to: plot.posToVal(left + length, 'x') * SECOND });
  };
  over.onlostpointercapture = () => {
    start = null;
    highlight(0, 0);
  };
}

function listEvents() {
  const all = eventsInView(events);
  // The list has the lines around a failure that is in view, and otherwise the last ones.
  const atFailure = failure && isInView(failure) ? all.findIndex((event) => event.at >= failure.from) : -1;
  const last = Math.max(0, all.length - MAX_LISTED_EVENTS);
  const first = atFailure < 0 ? last : Math.max(0, Math.min(atFailure - MAX_LISTED_EVENTS / 4, last));
  const listed = all.slice(first, first + MAX_LISTED_EVENTS);
  const which = listed.length < all.length ? `${first < last ? 'Only' : 'The last'} ${listed.length} of ${all.length.toLocaleString('en')} lines` : 'The lines';
  const about = data.group ? ` Lines about partitions other than ${data.group} are left out.` : '';
  element('event-count').textContent = `${which} of the transcript for the visible time are listed here.${about}`;
  const buttons = listed.map((event) => {
    const button = document.createElement('button');
    button.textContent = event.line;
    button.onclick = () => {
      selected = event;
      element('details').textContent = event.line;
      plot.redraw(false);
    };
    return button;
  });
  element('events').replaceChildren(...buttons);
  element('events').scrollTop = data.is_violated ? element('events').scrollHeight : 0;
  if (atFailure >= 0) {
    const above = buttons[Math.max(0, atFailure - first - LINES_BEFORE_FAILURE)];
    element('events').scrollTop = above.offsetTop - buttons[0].offsetTop;
  }
}

/** Sets the button that shows the violation, the failure, or else the longest outage, which it also describes. */
function offerFocus() {
  const button = element('focus');
  if (data.is_violated) {
    button.textContent = 'Violation';
    button.onclick = () => show(violationRange());
    return;
  }
  if (failure) {
    button.textContent = 'Failure';
    button.onclick = () => show(failureRange());
    element('failure-legend').hidden = false;
    element('violation-legend').hidden = true;
    element('chart').ariaLabel += ` A red line at ${timeText(failure.limit)} marks the ${failure.label}.`;
    return;
  }
  const outages = barsOf('outage').filter((bar) => bar.text.endsWith('interrupted'));
  const longest = outages.toSorted((a, b) => a.to - a.from - (b.to - b.from)).at(-1);
  button.textContent = 'Longest outage';
  button.hidden = !longest;
  button.onclick = () => show(outageRange(longest));
  const term = document.createElement('dt');
  const text = document.createElement('dd');
  term.textContent = 'Longest outage';
  text.textContent = longest ? `At ${timeText(longest.from)}: ${labelsOf(longest)[0]}.` : 'No partition is interrupted in this chart.';
  element('verdict').querySelector('.run').previousElementSibling.before(term, text);
}

const colours = new Map();
const fontFamily = getComputedStyle(document.body).fontFamily;
const ruler = document.createElement('canvas').getContext('2d');
const overlaps = findOverlaps();
const lanes = makeLanes();
const nameWidth = Math.min(130, 10 + Math.ceil(Math.max(...lanes.map((lane) => textWidth(lane.name ?? '')))));
const whole = wholeRange();
let view = whole;
/** The width of the lanes, without their names. */
let width = 0;
let selected = null;
let isPrinting = false;
const plot = makePlot();

element('zoom-in').onclick = () => zoom(1 / 3);
element('zoom-out').onclick = () => zoom(3);
element('earlier').onclick = () => pan(-0.5);
element('later').onclick = () => pan(0.5);
element('whole').onclick = () => show(whole);
offerFocus();
handlePointer(plot.over);
for (const { guards, from, to } of overlaps) {
  element('chart').ariaLabel += ` ${guards[0].process} and ${guards[1].process} both serve from ${timeText(from)} to ${timeText(to)}.`;
}
if (data.is_violated && whole.to >= end) show(violationRange());
else if (failure && isInView(failure)) show(failureRange());
else show(whole);
new ResizeObserver(() => requestAnimationFrame(redraw)).observe(element('toolbar'));
addEventListener('beforeprint', () => setPrinting(true));
addEventListener('afterprint', () => setPrinting(false));
matchMedia('(prefers-color-scheme: dark)').onchange = () => {
  colours.clear();
  redraw();
};

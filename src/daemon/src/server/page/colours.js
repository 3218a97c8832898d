// @ts-check
// Colours for canvases. style.css defines them for the light and the dark theme.

import { element } from './dom.js';

/** Number of holder colours. They repeat after that. */
const HOLDER_COLOURS = 8;

/** @type {Map<string, string>} */
const cache = new Map();

/** A colour of style.css, such as `--ink`, as `rgb(…)`. @param {string} name */
export function colour(name) {
  let value = cache.get(name);
  if (!value) {
    // Only the computed style contains the result of `light-dark()`.
    const probe = element('probe');
    probe.style.color = `var(${name})`;
    value = getComputedStyle(probe).color;
    cache.set(name, value);
  }
  return value;
}

/** Must be called when the theme has changed. */
export const clearColours = () => cache.clear();

/** Red, green and blue, 0 to 255. @param {string} name */
export const rgb = (name) => (colour(name).match(/[\d.]+/g) ?? []).slice(0, 3).map(Number);

/** Name of a node's colour. @param {number} node index */
export const holderColour = (node) => `--holder-${node % HOLDER_COLOURS}`;

/**
 * Red, green and blue of a node on the map. Paler if colours repeat: then they only separate neighbours.
 * @param {number} node index @param {number} nodes number of nodes @param {number} [strength] 0 to 1
 */
export function holderRgb(node, nodes, strength = nodes > HOLDER_COLOURS ? 0.45 : 1) {
  const pale = rgb('--pale');
  return rgb(holderColour(node)).map((part, i) => strength * part + (1 - strength) * pale[i]);
}

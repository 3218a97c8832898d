// @ts-check
// The switch between the light and the dark theme. The default is that of the system.

import { clearColours } from './colours.js';
import { element } from './dom.js';
import { notify } from './redraw.js';

const STORAGE_KEY = 'leasehold-theme';
const darkSystem = matchMedia('(prefers-color-scheme: dark)');

export function startTheme() {
  const button = element('theme');
  const system = () => (darkSystem.matches ? 'dark' : 'light');
  const other = () => ((localStorage.getItem(STORAGE_KEY) ?? system()) === 'dark' ? 'light' : 'dark');
  const apply = () => {
    document.documentElement.dataset.theme = localStorage.getItem(STORAGE_KEY) ?? '';
    button.title = `Switch to ${other()}`;
    button.setAttribute('aria-label', button.title);
    clearColours();
    notify('theme');
  };
  button.onclick = () => {
    const theme = other();
    // Without a stored theme the page follows the system.
    if (theme === system()) localStorage.removeItem(STORAGE_KEY);
    else localStorage.setItem(STORAGE_KEY, theme);
    apply();
  };
  darkSystem.onchange = apply;
  apply();
}

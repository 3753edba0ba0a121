/** Chooses the light or the dark theme. It follows the system until the user picks one. */
import { useBrowserState } from './hooks.ts';

const STORAGE_KEY = 'quorate.theme';
const systemDark = matchMedia('(prefers-color-scheme: dark)');

const currentTheme = () => localStorage.getItem(STORAGE_KEY) ?? (systemDark.matches ? 'dark' : 'light');

function applyTheme(): void {
  document.documentElement.dataset['theme'] = currentTheme();
  dispatchEvent(new Event('themechange'));
}

export function initTheme(): void {
  systemDark.addEventListener('change', applyTheme);
  addEventListener('storage', applyTheme);
  applyTheme();
}

export function setTheme(theme: 'light' | 'dark'): void {
  localStorage.setItem(STORAGE_KEY, theme);
  applyTheme();
}

export const useTheme = (): string => useBrowserState(window, 'themechange', currentTheme);

/** Decorative line icons on a 24-unit grid, and the logo. */

const CIRCLE = 'M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0';
const PADLOCK = 'M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4';
const PATHS = {
  overview: 'M4 4h6v9H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 17h6v3H4z',
  nodes: 'M3 4h18v6H3zM3 14h18v6H3zM7 7h.01M7 17h.01',
  shards: 'M12 3l9 4.5-9 4.5-9-4.5zM3 12l9 4.5 9-4.5M3 16.5l9 4.5 9-4.5',
  resharding: 'M3 12h5l6-6h7M8 12l6 6h7M18 3l3 3-3 3M18 15l3 3-3 3',
  load: 'M2 12h4l3-8 6 16 3-8h4',
  events: `${CIRCLE}M12 7v5l3 2`,
  keys: 'M3 16a5 5 0 1 0 10 0a5 5 0 1 0-10 0M12 12l8-8M17 7l3 3',
  sizes: `${CIRCLE}M12 3v9l7 6`,
  locks: PADLOCK,
  access: 'M12 3l8 3v6c0 4-3 7.5-8 9-5-1.5-8-5-8-9V6zM9 12l2 2 4-4',
  good: `${CIRCLE}M8 12l3 3 5-6`,
  info: `${CIRCLE}M12 11v5M12 8h.01`,
  warning: 'M12 3l10 17H2zM12 10v4M12 17h.01',
  error: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  folder: 'M3 5h6l2 3h10v11H3z',
  file: 'M5 3h9l5 5v13H5zM14 3v5h5',
  leader: 'M3 7l5 4 4-6 4 6 5-4-2 11H5z',
  previous: 'M15 6l-6 6 6 6',
  next: 'M9 6l6 6-6 6',
  plus: 'M12 5v14M5 12h14',
  light: 'M8 12a4 4 0 1 0 8 0a4 4 0 1 0-8 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1 1M18 18l1 1M5 19l1-1M18 6l1-1',
  dark: 'M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10z',
  lock: PADLOCK,
  exit: 'M10 4H4v16h6M10 12h11M17 8l4 4-4 4',
} as const;

export type IconName = keyof typeof PATHS;

export const Icon = ({ name }: { name: IconName }) => (
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    <path d={PATHS[name]} />
  </svg>
);

export const Logo = () => <span class="logo">Quorate</span>;

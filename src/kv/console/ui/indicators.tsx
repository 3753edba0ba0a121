/** Small inline displays: states, proportions, times and the names of shards and nodes. */
import { relativeText } from '../lib/format.ts';
import { useNow } from '../lib/hooks.ts';
import { href } from '../lib/route.ts';

export type Tone = 'good' | 'info' | 'warning' | 'error';

/** The states of the cluster, nodes, shards, replicas, plans and moves. All others are neutral. */
const STATES: Readonly<Record<Tone, readonly string[]>> = {
  good: ['healthy', 'ok', 'done', 'match'],
  info: ['running', 'moving', 'purging', 'changing', 'creating', 'retiring', 'draining', 'replacing'],
  warning: ['suspect', 'degraded', 'paused', 'undoing', 'snapshot', 'lagging', 'disk_slow'],
  error: [
    'down',
    'unavailable',
    'no_leader',
    'failed',
    'damaged',
    'unsupported',
    'mismatch',
    'disk_stalled',
    'disk_full',
  ],
};

export const toneOf = (state: string): string =>
  Object.entries(STATES).find(([, states]) => states.includes(state))?.[0] ?? 'neutral';

export const Badge = ({ state }: { state: string }) => (
  <span class={`badge ${toneOf(state)}`}>{state.replace('_', ' ')}</span>
);

/** `share` is a fraction of 1. */
export const Bar = ({ share, label, tone = 'info' }: { share: number; label: string; tone?: Tone }) => (
  <progress class={tone} value={share || 0} aria-label={label} />
);

export function Time({ at }: { at: string | number }) {
  const date = new Date(at);
  const offsetMs = date.getTime() - useNow();
  return (
    <time dateTime={date.toISOString()} title={date.toLocaleString()}>
      {relativeText(offsetMs)}
    </time>
  );
}

/** Steps by the golden angle, which keeps the hues of any number of consecutive shards apart. */
export const shardColor = (id: string): string =>
  `oklch(var(--shard-tint) ${(Number(id.slice(1)) * 137.5 + 140) % 360})`;

export const ShardName = ({ id }: { id: string }) => (
  <span class="swatch" style={{ '--color': shardColor(id) }}>
    {id}
  </span>
);

export const NodeLink = ({ id }: { id: string }) => <a href={href('nodes', { node: id })}>{id}</a>;

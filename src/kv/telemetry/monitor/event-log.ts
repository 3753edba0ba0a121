/** Passes a node's events to its log, and keeps the latest for `GET /v1/cluster/events`. */
import type { Clock, EventSink, NodeId } from '../../../raft/index.ts';
import { groupLabel } from '../../../shardctrl/index.ts';
import type { EventView } from '../../api/index.ts';
import { EVENTS_KEPT } from '../../api/limits/cluster-limits.ts';

/** Other fields go to the log only: they may hold keys or stack traces, which the `monitor` role must not see. */
const PUBLIC_FIELDS = [
  'event',
  'peer',
  'group',
  'shard',
  'leader',
  'term',
  'epoch',
  'plan',
  'reason',
  'cause',
  'result',
];
const MAX_TEXT_CHARS = 500;
/** Allows for the intervals at which nodes check their state, and for clock skew. */
const MERGE_WINDOW_MS = 5_000;

export class EventLog {
  readonly #self: NodeId;
  readonly #clock: Clock;
  readonly #log: EventSink;
  readonly #events: EventView[] = [];

  constructor(self: NodeId, clock: Clock, log: EventSink) {
    this.#self = self;
    this.#clock = clock;
    this.#log = log;
  }

  /** Replaces a numeric `group` with the name that the API and the metrics use. */
  readonly emit: EventSink = (level, text, fields) => {
    const named = typeof fields.group === 'number' ? { ...fields, group: groupLabel(fields.group) } : fields;
    this.#log(level, text, named);
    if (level === 'debug') return;
    if (this.#events.length === EVENTS_KEPT) this.#events.shift();
    const time = new Date(this.#clock.wallMs()).toISOString();
    this.#events.push({ time, level, message: truncate(text), nodes: [this.#self], fields: publicFields(named) });
  };

  /** Returns the retained events, oldest first. */
  readonly recent = (): readonly EventView[] => this.#events;
}

const truncate = (text: string): string => text.slice(0, MAX_TEXT_CHARS);

function publicFields(fields: Readonly<Record<string, unknown>>): EventView['fields'] {
  const names = PUBLIC_FIELDS.filter((name) => ['string', 'number'].includes(typeof fields[name]));
  return Object.fromEntries(names.map((name) => [name, truncate(String(fields[name]))]));
}

/**
 * Merges equal events that different nodes logged at about the same time. Events that name an epoch are merged at any
 * distance, because a node that was cut off applies the epoch later. Returns the newest first.
 */
export function mergeEvents(events: readonly EventView[]): EventView[] {
  const merged: EventView[] = [];
  const latest = new Map<string, { readonly timeMs: number; readonly nodes: NodeId[] }>();
  const timed = events.map((event) => ({ event, timeMs: Date.parse(event.time) }));
  for (const { event, timeMs } of timed.sort((a, b) => a.timeMs - b.timeMs)) {
    const content = JSON.stringify([event.level, event.message, event.fields]);
    let same = latest.get(content);
    const windowMs = 'epoch' in event.fields ? Number.POSITIVE_INFINITY : MERGE_WINDOW_MS;
    if (!same || timeMs - same.timeMs > windowMs || same.nodes.some((node) => event.nodes.includes(node))) {
      same = { timeMs, nodes: [] };
      latest.set(content, same);
      merged.push({ ...event, nodes: same.nodes });
    }
    same.nodes.push(...event.nodes);
    same.nodes.sort();
  }
  return merged.reverse();
}

/**
 * Delays the messages for a replica that is being forked. While blank, it would reject the new leader's entries and be
 * sent a whole snapshot; while restarting, it would miss the election.
 */
import type { GroupId } from '../../core/index.js';
import type { Clock, Timer } from '../../ports.js';

/** Per group. Further messages are dropped, as a network may do. */
const MAX_MESSAGES = 256;

export class HeldMessages {
  readonly #clock: Clock;
  readonly #groups = new Map<GroupId, { readonly deliveries: (() => void)[]; readonly timer: Timer }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Holds the group's messages until `release`, but for at most `maxMs`, so that a slow checkpoint blocks no votes. */
  hold(group: GroupId, maxMs: number): void {
    this.#groups.set(group, { deliveries: [], timer: this.#clock.after(maxMs, () => this.release(group)) });
  }

  holds(group: GroupId): boolean {
    return this.#groups.has(group);
  }

  add(group: GroupId, deliver: () => void): void {
    const { deliveries } = this.#groups.get(group)!;
    if (deliveries.length < MAX_MESSAGES) deliveries.push(deliver);
  }

  release(group: GroupId): void {
    const held = this.#groups.get(group);
    if (held === undefined) return;
    this.#groups.delete(group);
    held.timer.cancel();
    for (const deliver of held.deliveries) deliver();
  }
}

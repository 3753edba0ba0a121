/**
 * Decides whether a node without the `auth` settings may serve clients. Such a node gives every caller all rights, so
 * it would expose a cluster whose other nodes require tokens. See docs/design/access-control.md, "Nodes without auth".
 */
import type { NodeId } from '../../raft/index.ts';
import type { Components } from '../cluster/components.ts';
import type { Markers } from '../cluster/peers/markers.ts';
import type { AuthMode, Heartbeat } from '../cluster/peers/node-liveness.ts';

/** How long the last open nodes wait for their turn once most members require tokens, counted from the latest of those. */
export const MAX_ROLLOUT_PAUSE_MS = 600_000;

const MARKER = 'auth-required';

interface OpenAccessOptions extends Components<'self' | 'clock' | 'maps' | 'liveness' | 'event'> {
  readonly hasAuth: boolean;
  readonly markers: Markers;
  /** Ends the requests and connections that the node has accepted so far. */
  readonly onRefusing: () => void;
}

export class OpenAccess {
  readonly #options: OpenAccessOptions;
  #mode: AuthMode;
  /** True once this process has seen its cluster without authentication. It then serves during a rollout of `auth`. */
  #sawOpenCluster = false;
  #hasHeardMember = false;
  /** How many members require tokens, and the monotonic time at which that number last changed. */
  #rollout = { secured: 0, changedMs: 0 };

  constructor(options: OpenAccessOptions) {
    this.#options = options;
    this.#mode = options.hasAuth ? 'required' : options.markers.has(MARKER) ? 'refusing' : 'open';
  }

  get mode(): AuthMode {
    return this.#mode;
  }

  /** True while this node serves although it has neither a shard map nor a heartbeat to judge by. */
  get isUninformed(): boolean {
    return this.#mode === 'open' && !this.#hasHeardMember && this.#options.maps.map === null;
  }

  /** Why this node rejects all requests, or null if it does not. */
  get refusal(): string | null {
    if (this.#mode !== 'refusing') return null;
    return `${this.#options.self} serves no requests: its cluster requires tokens, but it has no auth.root_token_file`;
  }

  start(): void {
    if (this.#mode === 'required') this.#options.markers.add(MARKER);
    else if (this.#mode === 'refusing') this.#refuse();
  }

  /** Call it before the heartbeat can lead to a shard map, with which waiting requests would proceed. */
  onHeartbeat(heartbeat: Heartbeat): void {
    if (this.#mode === 'required' || this.#sawOpenCluster) return;
    // A node that only asks to join an existing cluster says nothing about that cluster.
    const isMember = heartbeat.clusterId !== null || this.#options.maps.map === null;
    this.#hasHeardMember ||= isMember;
    if (this.#mode === 'open' && isMember && (heartbeat.auth ?? 'open') !== 'open') this.#refuse();
    else this.review();
  }

  /** Judges by the last heartbeats of all members. Call it periodically, and for each new map. */
  review(): void {
    const { self, clock, maps, liveness, markers, event } = this.#options;
    if (this.#mode === 'required' || maps.map === null) return;
    const members = maps.map.nodes.map(({ id }) => id);
    const modeAt = (node: NodeId) => (node === self ? this.#mode : liveness.lastHeartbeat(node)?.auth);
    const secured = members.filter((node) => modeAt(node) === 'required').length;
    const heard = members.filter((node) => modeAt(node) !== undefined).length;
    if (secured !== this.#rollout.secured) this.#rollout = { secured, changedMs: clock.monotonicMs() };

    if (this.#mode === 'refusing') {
      // A majority is not enough here. A mistake in a shared configuration could otherwise open the cluster while the
      // nodes that still require tokens are down.
      if (secured > 0 || heard < members.length) return;
      markers.delete(MARKER);
      [this.#mode, this.#sawOpenCluster] = ['open', true];
      event('warn', 'no node requires tokens any more, so this node serves anyone', { event: 'auth_turned_off' });
    } else if (this.#sawOpenCluster) {
      const isStalled = clock.monotonicMs() - this.#rollout.changedMs > MAX_ROLLOUT_PAUSE_MS;
      if (isStalled && 2 * secured > members.length) this.#refuse();
    } else if (secured > 0) this.#refuse();
    else this.#sawOpenCluster = 2 * heard > members.length;
  }

  #refuse(): void {
    const { markers, event, onRefusing } = this.#options;
    [this.#mode, this.#sawOpenCluster] = ['refusing', false];
    onRefusing();
    markers.add(MARKER);
    event('error', `${this.refusal}; set it and restart the node`, { event: 'auth_missing' });
  }
}

/**
 * Creates and revokes tokens, and presents them to every node. A valid token must never be called invalid. A revoked
 * one must not be accepted after the cache time, or after 2 s once the faults have ended, even though an export
 * from before the revocation is imported. A token may take over from another exactly if it has that token's roles.
 */

import { type NewTokenView, QuorateError } from '../../../src/kv/client/index.ts';
import type { SeededRandom } from '../../../src/seeded-random.ts';
import { LEVEL_6 } from '../../../src/shardctrl/index.ts';
import type { SimClock, SimScheduler } from '../../support/clock.ts';
import { authSettings } from '../../support/sim-auth.ts';
import type { SimHttp } from '../../support/sim-http.ts';
import type { SimNode } from '../cluster/sim-node.ts';

/** Shorter than many partitions. */
const CACHE_MS = 3_000;
const REVOCATION_MS = 2_000;
const PROBE_INTERVAL_MS = 700;
const TOKENS_TRACKED = 12;
const ORIGIN = { address: 'probe', method: 'GET', target: '/' };

interface Options {
  readonly scheduler: SimScheduler;
  readonly http: SimHttp;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly failed: (what: string) => void;
}

interface Tracked extends NewTokenView {
  /** False from when the revocation is sent. */
  valid: boolean;
  /** The cluster had feature level 6 when the token was created, and so keeps its roles after a revocation. */
  readonly isRecorded: boolean;
  /** Set once it is acknowledged: until when each process may accept the token, on its own monotonic clock. */
  deadlines?: Map<SimClock | null, number>;
}

export class Tokens {
  readonly #options: Options;
  #tracked: Tracked[] = [];
  #created = 0;
  #healed = false;
  /** True after the round that follows `finish`. */
  done = false;

  /** Enables authentication. Call it before the nodes start. */
  constructor(options: Options) {
    this.#options = options;
    for (const node of options.nodes) node.auth = authSettings(CACHE_MS);
  }

  async run(): Promise<void> {
    const { http, nodes, random } = this.#options;
    const endpoints = nodes.map(({ id }) => `http://${id}:80`);
    const client = http.client({ endpoints, timeoutMs: 1_500, direct: false, random: random.fork('client') });
    for (let last = false; !last;) {
      last = this.#healed;
      const isRecorded = nodes.some(({ node }) => node !== null && node.maps.level >= LEVEL_6);
      const roles = isRecorded && this.#created++ % 3 === 0 ? ['monitor', 'backup'] : ['monitor'];
      const created = await this.#attempt(client.admin.createToken({ name: 'sim', roles }));
      if (created !== null)
        this.#tracked = [...this.#tracked, { ...created, valid: true, isRecorded }].slice(-TOKENS_TRACKED);
      this.#probeAll();
      await this.#sleep(PROBE_INTERVAL_MS);
      const token = this.#tracked.find(({ valid }) => valid);
      if (token === undefined) continue;
      const exported = await this.#attempt(client.admin.exportAccess());
      token.valid = false;
      if ((await this.#attempt(client.admin.revokeToken(token.id))) === null) continue;
      const boundMs = last ? REVOCATION_MS : CACHE_MS;
      token.deadlines = new Map(nodes.map(({ clock }) => [clock, (clock?.monotonicMs() ?? 0) + boundMs]));
      if (exported !== null) await this.#attempt(client.admin.importAccess(exported));
    }
    // The margin covers clock drift.
    await this.#sleep(1.1 * REVOCATION_MS);
    this.#probeAll();
    this.done = true;
  }

  /** Call when the cluster has recovered from all faults. */
  finish(): void {
    this.#healed = true;
  }

  /** Resolves to null if the call fails. */
  #attempt<T>(call: Promise<T>): Promise<T | null> {
    return call.catch((error: unknown) => {
      if (error instanceof QuorateError && ![400, 401, 403, 500].includes(error.status)) return null;
      throw error;
    });
  }

  #probeAll(): void {
    for (const node of this.#options.nodes) {
      node.clock?.run(() => {
        for (const token of this.#tracked) void this.#probe(node, token);
      });
    }
  }

  #sleep(waitMs: number): Promise<void> {
    return new Promise((resolve) => this.#options.scheduler.after(waitMs, resolve));
  }

  async #probe({ id, node, clock }: SimNode, token: Tracked): Promise<void> {
    if (node === null || clock === null) return;
    const { failed } = this.#options;
    // A process that started after the revocation has no reason to accept the token at all.
    const overdue = token.deadlines !== undefined && clock.monotonicMs() > (token.deadlines.get(clock) ?? -1);
    const denial = (await node.auth.authenticate(`Bearer ${token.token}`, ORIGIN)).check(['monitor']);
    const wasValid = token.valid;
    if (denial === null && overdue) failed(`tokens: ${id} still accepts the revoked token ${token.id}`);
    const heir = this.#tracked.findLast(({ valid }) => valid);
    if (heir !== undefined && heir !== token) {
      const caller = await node.auth.authenticate(`Rotated ${heir.token} ${token.token}`, ORIGIN);
      const refusal = caller.check(['monitor']);
      const mayFollow = token.roles.every((role) => heir.roles.includes(role));
      if (refusal === null && !mayFollow) failed(`tokens: ${id} lets ${heir.id} take over from ${token.id}`);
      if (refusal?.error.code === 'permission_denied' && mayFollow && token.isRecorded)
        failed(`tokens: ${id} has forgotten the roles of ${token.id}`);
    }
    if (denial !== null && denial.error.code !== 'unavailable' && wasValid) {
      failed(`tokens: ${id} rejects the valid token ${token.id}: ${denial.error.detail}`);
    }
  }
}

/** Helpers for retrying a write after its idempotency record has expired. */

import type { HttpSend } from '../../../../src/kv/client/index.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../../src/kv/storage/store/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { ScenarioContext } from '../scenario.ts';

/**
 * Simulates suspending all hosts for longer than idempotency records live, and returns the duration. Only the wall
 * clocks jump, so no simulated time passes. A node started afterwards does not get the jump.
 */
export function suspendAllHosts({ cluster }: ScenarioContext, random: SeededRandom): number {
  const sleptMs = Math.round(IDEMPOTENCY_TTL_MS * random.between(1.2, 6));
  for (const { clock } of cluster.nodes) clock?.jumpWall(sleptMs);
  return sleptMs;
}

/** A client connection that withholds the first successful response to a PUT. */
export class HangingConnection {
  readonly #http: ScenarioContext['http'];
  #reset: ((error: Error) => void) | null = null;

  constructor(http: ScenarioContext['http']) {
    this.#http = http;
  }

  /** True once the write was applied. */
  get hasHung(): boolean {
    return this.#reset !== null;
  }

  readonly send: HttpSend = async (request) => {
    const response = await this.#http.send(request);
    if (this.hasHung || request.method !== 'PUT' || response.status >= 300) return response;
    return new Promise((_, reject) => {
      this.#reset = reject;
    });
  };

  /** Fails the withheld request. */
  reset(): void {
    this.#reset?.(new Error('connection reset'));
  }
}

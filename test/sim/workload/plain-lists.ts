/** Sends the list requests of the phantom workload over simulated HTTP, without the client. */
import type { ListRequest } from '../../../src/kv/chaos/workloads/phantoms/round.ts';
import { OutcomeUnknown, QuorateError } from '../../../src/kv/client/index.ts';
import type { SimHttp } from '../../support/sim-http.ts';

const TIMEOUT_MS = 3_000;

export const plainLists =
  (http: SimHttp, endpoints: () => readonly string[]): ListRequest =>
  async (query, random) => {
    const url = `${random.pick(endpoints())}/v1/kv?${new URLSearchParams({ ...query, timeout: `${TIMEOUT_MS}ms` })}`;
    const response = await http.send({ method: 'GET', url, headers: {}, timeoutMs: 2 * TIMEOUT_MS }).catch((error) => {
      throw new OutcomeUnknown((error as Error).message, null);
    });
    const body = JSON.parse(String(response.body));
    if (response.status !== 200) throw new QuorateError(body);
    return body;
  };

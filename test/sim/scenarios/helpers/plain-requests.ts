/** Sends plain HTTP requests from a scenario. */
import { PlainClient, type PlainSend, partsOf } from '../../../workloads/plain-client.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import type { ScenarioContext } from '../scenario.ts';

export const sleep = ({ scheduler }: ScenarioContext, ms: number): Promise<void> =>
  new Promise((resolve) => scheduler.after(ms, resolve));

/** The status is 0 if the client gives up after `timeoutMs`. */
export const sendTo =
  ({ http }: ScenarioContext, node: string, timeoutMs = RECOVERY_TIMEOUT_MS): PlainSend =>
  (request) => {
    const { target, ...parts } = partsOf(request);
    return http.send({ ...parts, url: `http://${node}:80${target}`, timeoutMs, connectMs: timeoutMs }).then(
      ({ status, body }) => ({ status, text: String(body) }),
      (error: Error) => ({ status: 0, text: error.message }),
    );
  };

/** Repeats a request after a failure that an election explains, since the controller may move replicas at any time. */
export const plainClientOf = (context: ScenarioContext, node: string): PlainClient =>
  new PlainClient(async (request) => {
    for (; ; await sleep(context, 100)) {
      const response = await sendTo(context, node)(request);
      if (![429, 503, 504].includes(response.status) || request.line.includes('timeout=')) return response;
    }
  });

/** Finds out which client has sent an operation and which node has responded, so that the report can show both. */
import { AsyncLocalStorage } from 'node:async_hooks';

interface Origin {
  client?: string;
  node?: string;
}

const current = new AsyncLocalStorage<Origin>();

/** Runs `run`, and fills in `origin` as its requests are sent and answered. The last response counts. */
export const trace = <T>(origin: Origin, run: () => Promise<T>): Promise<T> => current.run(origin, run);

/** Attributes a request to the operation that is being traced, if any. */
export async function traceRequest<T>(client: string, node: string, send: () => Promise<T>): Promise<T> {
  const origin = current.getStore() ?? {};
  origin.client = client;
  const response = await send();
  origin.node = node;
  return response;
}

/** Checks a node from its own host or container, at the address and with the protocol that it is configured for. */
import { once } from 'node:events';
import { get as getHttp, type IncomingMessage } from 'node:http';
import { get as getHttps } from 'node:https';
import type { NodeConfig } from '../../config/config.ts';
import { CliError } from '../common/errors.ts';

/** @throws CliError unless the node responds with status 200 in time */
export async function probe({ listen, tls }: NodeConfig, path: string, timeoutMs: number): Promise<void> {
  const address = listen.http.replace(/^0\.0\.0\.0:/, '127.0.0.1:').replace('[::]', '[::1]');
  const url = `${tls === null ? 'http' : 'https'}://${address}${path}`;
  // The certificate need not name the listen address, and the request holds no secret.
  const options = { rejectUnauthorized: false, agent: false, signal: AbortSignal.timeout(timeoutMs) };
  const [response] = await once((tls === null ? getHttp : getHttps)(url, options), 'response').catch((error: Error) => {
    throw new CliError(`${url}: ${options.signal.aborted ? `no response within ${timeoutMs} ms` : error.message}`);
  });
  const { statusCode } = (response as IncomingMessage).destroy();
  if (statusCode !== 200) throw new CliError(`${url}: status ${statusCode}`);
}

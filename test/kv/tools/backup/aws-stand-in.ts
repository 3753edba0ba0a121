/** A server on loopback that takes the place of S3, STS and a container's credentials endpoint during one test. */
import { once } from 'node:events';
import { createServer, type RequestListener, type ServerResponse } from 'node:http';
import https from 'node:https';
import { type AddressInfo, connect } from 'node:net';
import { join } from 'node:path';
import { onTestFinished, vi } from 'vitest';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

export const sendError = (response: ServerResponse, status: number, code: string, fields = ''): void =>
  void response
    .writeHead(status)
    .end(`<Error><Code>${code}</Code><Message>${code} happened</Message>${fields}</Error>`);

/**
 * Replaces all `AWS_*` variables, so that the test can neither use the developer's credentials nor reach AWS. The server
 * also receives every HTTPS request, unencrypted, with the intended host in the `Host` header.
 */
export async function awsStandIn(listener: RequestListener): Promise<{ url: string; directory: string }> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  const port = (): number => (server.address() as AddressInfo).port;
  const diverted = vi.spyOn(https.Agent.prototype, 'createConnection');
  diverted.mockImplementation(() => connect(port(), '127.0.0.1'));
  onTestFinished(() => {
    https.globalAgent.destroy();
    diverted.mockRestore();
    server.close().closeAllConnections();
    vi.unstubAllEnvs();
  });
  await once(server, 'listening');
  const [url, directory] = [`http://127.0.0.1:${port()}`, temporaryDirectory()];
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) vi.stubEnv(name, undefined);
  vi.stubEnv('AWS_ENDPOINT_URL', url);
  vi.stubEnv('AWS_ENDPOINT_URL_STS', `${url}/sts`);
  vi.stubEnv('AWS_EC2_METADATA_SERVICE_ENDPOINT', `${url}/metadata`);
  vi.stubEnv('AWS_EC2_METADATA_DISABLED', 'true');
  vi.stubEnv('AWS_REGION', 'us-east-1');
  vi.stubEnv('AWS_SHARED_CREDENTIALS_FILE', join(directory, 'credentials'));
  vi.stubEnv('AWS_CONFIG_FILE', join(directory, 'config'));
  return { url, directory };
}

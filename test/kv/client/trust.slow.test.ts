/** A client whose CA is replaced while it runs. */
import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { createAxiosSend } from '../../../src/kv/client/index.ts';
import { credentialsOf, newAuthority } from '../../support/certificates.ts';

test('follows a new CA, and keeps the previous one while its file is incomplete', async () => {
  const [first, second] = [await newAuthority(), await newAuthority()];
  const server = createServer(await credentialsOf(first, 'n1'), (_, response) => {
    response.setHeader('Connection', 'close').end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  let read = (): string => first.cert;
  const { send, close } = createAxiosSend(() => read());
  onTestFinished(() => {
    close();
    server.close();
  });
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  async function getFrom(ca: typeof first): Promise<number> {
    server.setSecureContext(await credentialsOf(ca, 'n1'));
    return (await send({ method: 'GET', url, headers: {}, timeoutMs: 5_000 })).status;
  }
  const missing = (): never => {
    throw new Error('ENOENT');
  };
  for (read of [missing, () => '', () => second.cert.slice(0, 100)]) expect(await getFrom(first)).toBe(200);
  await expect(getFrom(second)).rejects.toThrow('not trusted');
  read = () => second.cert;
  expect(await getFrom(second)).toBe(200);
  await expect(getFrom(first)).rejects.toThrow('not trusted');
});

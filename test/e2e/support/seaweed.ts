/** Runs SeaweedFS on loopback as an S3 server. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { S3 } from '@aws-sdk/client-s3';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { freePorts } from './ports.ts';

const HOST = '127.0.0.1';
const CREDENTIALS = { accessKey: 'test-access', secretKey: 'test-secret' };
const PORT_FLAGS = ['s3', 'master', 'volume', 'filer'].flatMap((part) => [`-${part}.port`, `-${part}.port.grpc`]);
const FLAGS = `-dir=. -ip=${HOST} -ip.bind=${HOST} -s3 -s3.config=s3.json -s3.port.iceberg=0 -master.telemetry=false
  -master.raftHashicorp -master.volumeSizeLimitMB=128 -volume.max=32 -volume.minFreeSpace=0`.split(/\s+/);

export const hasSeaweed = (): boolean => spawnSync('weed', ['version']).status === 0;

/**
 * Waits until the bucket is writable, and returns the variables with which to reach it.
 * @param atEnd receives the function that stops the server. By default, it stops at the end of the current test.
 */
export async function startSeaweed(
  bucket: string,
  atEnd?: (stop: () => Promise<void>) => void,
): Promise<Record<string, string>> {
  const register = atEnd ?? (await import('vitest')).onTestFinished;
  const cwd = mkdtempSync(join(tmpdir(), 'quorate-s3-'));
  const identities = [{ name: 'test', credentials: [CREDENTIALS], actions: ['Admin'] }];
  writeFileSync(join(cwd, 's3.json'), JSON.stringify({ identities }));
  const ports = await freePorts(PORT_FLAGS.length);
  const args = ['server', ...FLAGS, ...PORT_FLAGS.map((flag, i) => `${flag}=${ports[i]}`)];
  const server = spawn('weed', args, { cwd, stdio: 'ignore' });
  const exited = once(server, 'exit');
  register(async () => {
    server.kill('SIGKILL');
    await exited;
    rmSync(cwd, { recursive: true, force: true });
  });
  const endpoint = `http://${HOST}:${ports[0]}`;
  const { accessKey: accessKeyId, secretKey: secretAccessKey } = CREDENTIALS;
  const credentials = { accessKeyId, secretAccessKey };
  const client = new S3({ endpoint, region: 'us-east-1', credentials, defaultsMode: 'standard', maxAttempts: 1 });
  const probe = { Bucket: bucket, Key: 'probe', Body: Buffer.alloc(4_096) };
  await until('SeaweedFS to start', 60_000, () => client.createBucket({ Bucket: bucket }), 250);
  await until('the bucket to be writable', 30_000, () => client.putObject(probe), 250);
  client.destroy();
  return {
    AWS_ENDPOINT_URL_S3: endpoint,
    AWS_ACCESS_KEY_ID: accessKeyId,
    AWS_SECRET_ACCESS_KEY: secretAccessKey,
    // The benchmarks run without Vitest, whose configuration sets this for the tests.
    AWS_EC2_METADATA_DISABLED: 'true',
  };
}

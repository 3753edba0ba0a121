/** The host and the region that the S3 target chooses. No request leaves the stand-in, whatever its host is. */
import { writeFileSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { S3Target } from '../../../../src/kv/tools/backup/archive/s3-target.ts';
import { awsStandIn, sendError } from './aws-stand-in.ts';

const KEYS = 'aws_access_key_id = a\naws_secret_access_key = s';
const KEY_VARIABLES = { AWS_ACCESS_KEY_ID: 'a', AWS_SECRET_ACCESS_KEY: 's' };

/** Returns whether it has rejected a request that was signed for `region`. */
type Reject = (response: ServerResponse, region: string) => boolean;

/** Every object contains the URL of its request and the region of its signature. */
async function start(config: string, variables: Record<string, string> = {}, reject: Reject = () => false) {
  const requests: string[] = [];
  const { directory } = await awsStandIn(({ headers, url }, response) => {
    const region = /Credential=[^/]+\/\d+\/([^/]+)/.exec(headers.authorization ?? '')?.[1] ?? 'unsigned';
    requests.push(`${headers.host}${url!.split('?')[0]} ${region}`);
    if (!reject(response, region)) response.end(requests.at(-1));
  });
  const write = (text: string): void => writeFileSync(join(directory, 'config'), text);
  write(config);
  for (const [name, value] of Object.entries({ AWS_ENDPOINT_URL: undefined, AWS_REGION: undefined, ...variables }))
    vi.stubEnv(name, value);
  const target = new S3Target('s3://bucket', process.env);
  return { requests, write, read: async () => String(await target.get('file')) };
}

const STORE = `${KEYS}\nregion = auto\nendpoint_url = https://store.test:9000`;
const SERVICES = 'services = own\n[services own]\ns3 =\n  endpoint_url = https://s3.test';

it.each([
  ['the default profile', `[default]\n${STORE}`, {}, 'store.test:9000/bucket/file auto'],
  ['a named profile', `[profile r2]\n${STORE}`, { AWS_PROFILE: 'r2' }, 'store.test:9000/bucket/file auto'],
  ['a profile beside keys in variables', `[default]\n${STORE}`, KEY_VARIABLES, 'store.test:9000/bucket/file auto'],
  [
    'a file from Windows',
    `\ufeff[default]\n${STORE}\n`.replaceAll('\n', '\r\n'),
    {},
    'store.test:9000/bucket/file auto',
  ],
  ['a services section', `[default]\n${STORE}\n${SERVICES}`, {}, 's3.test/bucket/file auto'],
  [
    'variables, before those of the profile',
    `[default]\n${STORE}\n${SERVICES}`,
    { AWS_ENDPOINT_URL: 'https://env.test/', AWS_DEFAULT_REGION: 'env' },
    'env.test/bucket/file env',
  ],
  [
    'variables that leave no need for the missing profile',
    '',
    { ...KEY_VARIABLES, AWS_PROFILE: 'gone', AWS_ENDPOINT_URL_S3: 'https://env.test' },
    'env.test/bucket/file us-east-1',
  ],
  [
    'Amazon, if the profile says to ignore its endpoint',
    `[default]\n${STORE}\nignore_configured_endpoint_urls = true`,
    { AWS_REGION: 'eu-west-1' },
    'bucket.s3.eu-west-1.amazonaws.com/file eu-west-1',
  ],
  [
    "Amazon, for Amazon's global endpoint",
    `[default]\n${KEYS}\nregion = eu-west-1`,
    { AWS_ENDPOINT_URL: 'https://s3.amazonaws.com' },
    'bucket.s3.eu-west-1.amazonaws.com/file eu-west-1',
  ],
])('uses the endpoint and region of %s', async (_, config, variables, expected) => {
  const { read, requests } = await start(config, variables);
  await read();
  expect(requests).toEqual([expected]);
});

it.each([
  ['an endpoint without a scheme', '[default]\nendpoint_url = store.test:9000', {}, 'endpoint_url'],
  ['a missing services section', '[default]\nservices = gone', {}, '[services gone]'],
  ['a missing profile', `[default]\n${STORE}`, { AWS_PROFILE: 'gone' }, 'profile gone'],
])('sends nothing to Amazon for %s', async (_, config, variables, cause) => {
  const { read, requests } = await start(config, { ...KEY_VARIABLES, ...variables });
  await expect(read()).rejects.toThrow(cause);
  expect(requests).toEqual([]);
});

it('keeps its endpoint when it reads a rewritten file for new keys', async () => {
  const rejections = [true];
  const { read, write, requests } = await start(`[default]\n${STORE}`, {}, (response) => {
    if (!rejections.pop()) return false;
    write(`[default]\n${KEYS}2`);
    sendError(response, 400, 'ExpiredToken');
    return true;
  });
  await read();
  expect(requests).toEqual(['store.test:9000/bucket/file auto', 'store.test:9000/bucket/file auto']);
});

it.each([
  ['ap-east-2', 'amazonaws.com'],
  ['ap-southeast-6', 'amazonaws.com'],
  ['ap-southeast-7', 'amazonaws.com'],
  ['mx-central-1', 'amazonaws.com'],
  ['cn-northwest-1', 'amazonaws.com.cn'],
])('has the host of the region %s', async (region, domain) => {
  const { read } = await start('', { ...KEY_VARIABLES, AWS_REGION: region });
  expect(await read()).toBe(`bucket.s3.${region}.${domain}/file ${region}`);
});

const inHeader = (status: number, code: string) => (response: ServerResponse, region: string) =>
  sendError(response.setHeader('x-amz-bucket-region', region), status, code);
const inBody = (response: ServerResponse, region: string): void =>
  sendError(response, 400, 'AuthorizationHeaderMalformed', `<Region>${region}</Region>`);

it.each([
  ['a redirect', inHeader(301, 'PermanentRedirect')],
  ['the error of an opt-in region', inHeader(400, 'IllegalLocationConstraintException')],
  ['the error about the signature', inBody],
])("changes to the bucket's region that %s names, and stays there", async (_, send) => {
  const { read, requests } = await start('', { ...KEY_VARIABLES, AWS_REGION: 'us-west-2' }, (response, region) => {
    if (region !== 'eu-north-1') send(response, 'eu-north-1');
    return response.headersSent;
  });
  const expected = 'bucket.s3.eu-north-1.amazonaws.com/file eu-north-1';
  expect(await Promise.all([read(), read(), read()])).toEqual([expected, expected, expected]);
  requests.length = 0;
  await read();
  expect(requests).toEqual([expected]);
});

it.each<[string, (response: ServerResponse, region: string) => void, string]>([
  ['keeps redirecting', (response) => inHeader(301, 'PermanentRedirect')(response, 'eu-north-1'), 'eu-north-1'],
  ['names another region every time', (response, region) => inBody(response, `${region}x`), 'us-west-2x'],
  ['names no region', (response) => sendError(response, 301, 'PermanentRedirect'), 'us-west-2'],
])('names the region if the store %s', async (_, send, expected) => {
  const { read } = await start('', { ...KEY_VARIABLES, AWS_REGION: 'us-west-2' }, (response, region) => {
    send(response, region);
    return true;
  });
  await expect(read()).rejects.toThrow(`region ${expected}`);
});

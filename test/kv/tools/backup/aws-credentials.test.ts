/** The sources of the S3 target's credentials, and their renewal. */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { S3Target } from '../../../../src/kv/tools/backup/archive/s3-target.ts';
import { CredentialsError } from '../../../../src/kv/tools/backup/archive/target.ts';
import { needsPosix } from '../../../support/platform.ts';
import { awsStandIn, sendError } from './aws-stand-in.ts';

const HOUR_MS = 3_600_000;

/** Every object contains the key that signed its request. An identity token `t` is exchanged for `t-1`, `t-2`, ... */
async function start() {
  const aws = { rejected: new Set<string>(), issued: 0, paths: [] as string[] };
  const { url, directory } = await awsStandIn(async (request, response) => {
    const { authorization = '', 'x-amz-security-token': session } = request.headers;
    const path = request.url!;
    aws.paths.push(path);
    if (path.startsWith('/bucket')) {
      const key = /Credential=([^/]+)/.exec(authorization)?.[1] ?? 'anonymous';
      if (aws.rejected.has(key)) return sendError(response, 400, 'ExpiredToken');
      return response.end([key, session].join(' ').trim());
    }
    const token = new URLSearchParams(await text(request)).get('WebIdentityToken') ?? authorization;
    if (aws.rejected.has(token)) return sendError(response.setHeader('content-type', 'text/xml'), 403, 'AccessDenied');
    const keys = {
      AccessKeyId: `${token}-${++aws.issued}`,
      SecretAccessKey: 's',
      Expiration: new Date(Date.now() + HOUR_MS).toISOString(),
    };
    if (path === '/container') return response.end(JSON.stringify({ ...keys, Token: 'session' }));
    const fields = Object.entries({ ...keys, SessionToken: 'session' }).map(
      ([name, value]) => `<${name}>${value}</${name}>`,
    );
    const result = `<AssumeRoleWithWebIdentityResult><Credentials>${fields.join('')}</Credentials></AssumeRoleWithWebIdentityResult>`;
    return response.end(`<AssumeRoleWithWebIdentityResponse>${result}</AssumeRoleWithWebIdentityResponse>`);
  });
  const tokenFile = join(directory, 'token');
  const writeProfile = (key: string, name = 'default'): void =>
    writeFileSync(
      join(directory, 'credentials'),
      `[${name}]\r\naws_access_key_id = ${key}\r\naws_secret_access_key = s\r\n`,
    );
  /** Returns a function that makes a request, and resolves to the key that signed it. */
  const open = (variables: Record<string, string | undefined> = {}) => {
    for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
    const target = new S3Target('s3://bucket', process.env);
    return async () => String(await target.get('file'));
  };
  const sources = {
    'a web identity': { AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile, AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/backup' },
    'a container': {
      AWS_CONTAINER_CREDENTIALS_FULL_URI: `${url}/container`,
      AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: tokenFile,
    },
  };
  return { aws, directory, tokenFile, writeProfile, open, sources };
}

function fakeTime(): void {
  vi.useFakeTimers({ toFake: ['Date', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
}

it('does not turn anonymous when the file with its rejected keys has been emptied', async () => {
  const { aws, writeProfile, open } = await start();
  writeProfile('old');
  const signer = open();
  expect(await signer()).toBe('old');
  aws.rejected.add('old');
  writeProfile('other', 'unused');
  await expect(signer()).rejects.toThrow(CredentialsError);
  writeProfile('new');
  expect(await signer()).toBe('new');
});

it('prefers keys in the environment, and names them when they are rejected', async () => {
  const { aws, writeProfile, open } = await start();
  writeProfile('file');
  const signer = open({
    AWS_ACCESS_KEY_ID: 'env',
    AWS_SECRET_ACCESS_KEY: 's',
    AWS_SESSION_TOKEN: 't',
    AWS_PROFILE: 'default',
  });
  expect(await signer()).toBe('env t');
  aws.rejected.add('env');
  await expect(signer()).rejects.toThrow(CredentialsError);
  await expect(signer()).rejects.toThrow('(ExpiredToken, with AWS credentials from AWS_ACCESS_KEY_ID)');
});

it('is anonymous without any source, and says so when it is rejected', async () => {
  const { aws, open } = await start();
  const signer = open();
  expect(await signer()).toBe('anonymous');
  aws.rejected.add('anonymous');
  await expect(signer()).rejects.toThrow('with no AWS credentials');
});

it.each([undefined, 'backup'])(
  'reads the credentials file again after a rejection, with AWS_PROFILE=%s',
  async (name) => {
    const { aws, writeProfile, open } = await start();
    writeProfile('old', name);
    const signer = open({ AWS_PROFILE: name });
    expect(await signer()).toBe('old');
    writeProfile('new', name);
    aws.rejected.add('old');
    expect(await Promise.all([signer(), signer()])).toEqual(['new', 'new']);
  },
);

it('changes to new keys in the credentials file while the old ones are still valid', async () => {
  fakeTime();
  const { writeProfile, open } = await start();
  writeProfile('old');
  const signer = open();
  await signer();
  writeProfile('new');
  vi.advanceTimersByTime(61_000);
  await expect.poll(signer, { interval: 5 }).toBe('new');
});

it('fails for a profile that does not exist, instead of using another identity', async () => {
  const { writeProfile, open } = await start();
  writeProfile('other');
  await expect(open({ AWS_PROFILE: 'backup' })()).rejects.toThrow('cannot get AWS credentials from the profile backup');
});

describe.each(['a container', 'no other source'])('a default profile beside %s', (other) => {
  const file = (text: string | Buffer) => (path: string) => writeFileSync(path, text);
  const profile = (line: string) => file(`[default]\n${line}\n`);

  it.each([
    ['its process fails', profile('credential_process = echo vault is sealed >&2 && exit 3'), 'vault is sealed'],
    [
      'its process has a secret argument',
      profile('credential_process = exit 3 && echo hunter2'),
      /^(?!.*hunter2).*credential_process failed/s,
    ],
    ['its process prints no keys', profile('credential_process = echo hello'), 'invalid JSON'],
    ['its secret key is missing', profile('aws_access_key_id = a'), 'profile default'],
    ['its source profile is missing', profile('role_arn = arn\nsource_profile = gone'), 'gone'],
    ['its SSO settings are incomplete', profile('sso_account_id = 1'), 'SSO'],
    ['its file cannot be read', (path: string) => mkdirSync(path), 'EISDIR'],
    ['its file is in UTF-16', file(Buffer.from('\ufeff[default]\nregion = auto\n', 'utf16le')), 'UTF-8'],
  ])('is an error if %s', async (_, write, cause) => {
    const { aws, directory, tokenFile, open, sources } = await start();
    writeFileSync(tokenFile, 'a');
    write(join(directory, 'config'));
    const signer = open(other === 'a container' ? sources[other] : {});
    await expect(signer()).rejects.toThrow(CredentialsError);
    await expect(signer()).rejects.toThrow(cause);
    expect(aws.paths).toEqual([]);
  });
});

it('uses the keys that the process of a profile prints', async () => {
  const { directory, open } = await start();
  const script = join(directory, 'keys.js');
  writeFileSync(script, `console.log('{"Version": 1, "AccessKeyId": "printed", "SecretAccessKey": "s"}')`);
  writeFileSync(join(directory, 'config'), `[default]\ncredential_process = "${process.execPath}" "${script}"\n`);
  expect(await open()()).toBe('printed');
});

it('fails if the process of a profile hangs, and ends that process', async (context) => {
  needsPosix(context, 'exec in a shell');
  const { directory, open } = await start();
  const pidFile = join(directory, 'pid');
  const command = `echo $$ > "${pidFile}.new" && mv "${pidFile}.new" "${pidFile}" && exec sleep 300`;
  writeFileSync(join(directory, 'config'), `[default]\ncredential_process = ${command}\n`);
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const failure = open()().catch((error: unknown) => error);
  await vi.waitUntil(() => existsSync(pidFile), { timeout: 30_000 });
  vi.advanceTimersByTime(60_000);
  expect(await failure).toEqual(
    new CredentialsError('cannot get AWS credentials from the profile default: no response within 60 s'),
  );
  const pid = Number(readFileSync(pidFile, 'utf8'));
  await vi.waitFor(() => expect(() => process.kill(pid, 0)).toThrow('ESRCH'), { timeout: 30_000 });
});

it('passes over a default profile that has only a region', async () => {
  const { directory, tokenFile, open, sources } = await start();
  writeFileSync(tokenFile, 'a');
  writeFileSync(join(directory, 'config'), '[default]\nregion = eu-west-1\n');
  expect(await open()()).toBe('anonymous');
  expect(await open(sources['a container'])()).toBe('a-1 session');
});

it("does not change to the container's identity when the file with its rejected keys has been emptied", async () => {
  const { aws, tokenFile, writeProfile, open, sources } = await start();
  writeFileSync(tokenFile, 'a');
  writeProfile('old');
  const signer = open(sources['a container']);
  expect(await signer()).toBe('old');
  aws.rejected.add('old');
  writeProfile('other', 'unused');
  await expect(signer()).rejects.toThrow('cannot get AWS credentials from the profile default');
});

describe.each(['a web identity', 'a container'] as const)('the credentials of %s', (source) => {
  it('are cached, and renewed with the rotated token before they expire or when they are rejected', {
    tags: 'slow',
  }, async () => {
    fakeTime();
    const { aws, tokenFile, open, sources } = await start();
    writeFileSync(tokenFile, 'a');
    const signer = open(sources[source]);
    expect(await Promise.all([signer(), signer()])).toEqual(['a-1 session', 'a-1 session']);
    writeFileSync(tokenFile, 'b');
    vi.advanceTimersByTime(HOUR_MS / 4);
    expect(await signer()).toBe('a-1 session');
    vi.advanceTimersByTime((3 * HOUR_MS) / 4 - 30_000);
    expect(await signer()).toBe('b-2 session');
    writeFileSync(tokenFile, 'c');
    aws.rejected.add('b-2');
    expect(await signer()).toBe('c-3 session');
  });
});

it('names the cause while a web identity is rejected or missing, and recovers', { tags: 'slow' }, async () => {
  const { aws, tokenFile, open, sources } = await start();
  writeFileSync(tokenFile, 'revoked');
  aws.rejected.add('revoked');
  const signer = open(sources['a web identity']);
  await expect(signer()).rejects.toThrow('cannot get AWS credentials from AWS_WEB_IDENTITY_TOKEN_FILE');
  rmSync(tokenFile);
  await expect(signer()).rejects.toThrow(tokenFile);
  writeFileSync(tokenFile, 'a');
  expect(await signer()).toBe('a-1 session');
});

it('does not request instance metadata, not even for a missing region', { tags: 'slow' }, async () => {
  const { aws, tokenFile, open, sources } = await start();
  writeFileSync(tokenFile, 'a');
  // The stand-in also takes the place of the metadata service.
  await open({ ...sources['a web identity'], AWS_REGION: undefined, AWS_EC2_METADATA_DISABLED: undefined })();
  expect(aws.paths.filter((path) => !/^\/(sts|bucket)/.test(path))).toEqual([]);
});

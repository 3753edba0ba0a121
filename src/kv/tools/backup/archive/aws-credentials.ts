/** Obtains AWS credentials from the providers of the AWS SDK, and replaces them when they expire or are rejected. */
import { fromHttp } from '@aws-sdk/credential-provider-http';
import { fromIni } from '@aws-sdk/credential-provider-ini';
import { fromTokenFile } from '@aws-sdk/credential-provider-web-identity';
import { systemClock } from '../../../client/system-ports.ts';
import { BackupError, CredentialsError } from './target.ts';

/** Keys from a file have no expiry time. Reading them again moves the command to new keys before the old ones end. */
const REREAD_MS = 60_000;
const STS_TIMEOUT_MS = 10_000;

type Keys = Awaited<ReturnType<ReturnType<typeof fromIni>>>;

export interface Credentials {
  /** Where the keys come from, or why there are none, for messages. */
  readonly origin: string;
  /** Null for anonymous requests. */
  readonly keys: Keys | null;
}

interface Source {
  readonly origin: string;
  /** Caches its keys, and renews those that have an expiry time. */
  readonly provider: () => Promise<Keys | null>;
}

export class AwsCredentials {
  readonly #env: NodeJS.ProcessEnv;
  #source: Promise<Source> | null = null;
  #chosenMs = 0;
  #hadKeys = false;

  /** Throws `BackupError` if the variables are incomplete. The SDK's providers read `process.env` themselves. */
  constructor(env: NodeJS.ProcessEnv) {
    if (!env['AWS_ACCESS_KEY_ID'] !== !env['AWS_SECRET_ACCESS_KEY'])
      throw new BackupError('set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY');
    this.#env = env;
    // Without a region, the SDK would request one from the link-local metadata address of EC2, on any machine.
    process.env['AWS_EC2_METADATA_DISABLED'] ||= 'true';
    // The advice to upgrade Node.js concerns later versions of the SDK than the pinned ones.
    process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] ||= 'true';
  }

  /** Rejects with `CredentialsError` if the configured source yields no keys. */
  async get(): Promise<Credentials> {
    const source = this.#source ?? this.#choose();
    const { origin, provider } = await source;
    const keys = await provider().catch((error: Error) => {
      this.forget();
      throw new CredentialsError(`cannot get ${origin}: ${error.message}`);
    });
    // Anonymous requests suit a command that has started without keys, but not one whose file is being replaced.
    if (keys === null && this.#hadKeys) {
      this.forget();
      throw new CredentialsError(origin);
    }
    this.#hadKeys = keys !== null;
    if (keys?.expiration === undefined && systemClock.monotonicMs() - this.#chosenMs > REREAD_MS) this.#reread(source);
    return { origin, keys };
  }

  /** Makes the next `get` read the files and call the services again. */
  forget(): void {
    this.#source = null;
  }

  #choose(): Promise<Source> {
    this.#chosenMs = systemClock.monotonicMs();
    this.#source = chooseSource(this.#env);
    return this.#source;
  }

  /** A file may be empty while it is being rewritten, so the working keys stay until others have been read. */
  #reread(current: Promise<Source>): void {
    this.#chosenMs = systemClock.monotonicMs();
    const next = chooseSource(this.#env);
    const adopt = async (): Promise<void> => {
      if ((await (await next).provider()) !== null && this.#source === current) this.#source = next;
    };
    adopt().catch(() => undefined);
  }
}

/**
 * Returns the first source that is configured. The SDK's own chain would try the next source if that one fails, and so
 * hide the cause, or use another identity.
 */
async function chooseSource(env: NodeJS.ProcessEnv): Promise<Source> {
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = env;
  if (accessKeyId && secretAccessKey) {
    const keys = { accessKeyId, secretAccessKey, sessionToken: env['AWS_SESSION_TOKEN'] ?? '' };
    return { origin: 'AWS credentials from AWS_ACCESS_KEY_ID', provider: async () => keys };
  }
  const region = env['AWS_REGION'] || env['AWS_DEFAULT_REGION'];
  const requestHandler = { requestTimeout: STS_TIMEOUT_MS, throwOnRequestTimeout: true };
  const clientConfig = { requestHandler, ...(region && { region }) };
  const profile = {
    origin: `AWS credentials from the profile ${env['AWS_PROFILE'] || 'default'}`,
    provider: fromIni({ clientConfig, ignoreCache: true }),
  };
  if (env['AWS_PROFILE']) return profile;
  if (env['AWS_WEB_IDENTITY_TOKEN_FILE'])
    return { origin: 'AWS credentials from AWS_WEB_IDENTITY_TOKEN_FILE', provider: fromTokenFile({ clientConfig }) };
  const absent: (Error & { tryNextLink?: boolean }) | null = await profile.provider().then(
    () => null,
    (error) => error,
  );
  // The SDK sets `tryNextLink` if the files have no usable default profile.
  if (!absent?.tryNextLink) return profile;
  if (!env['AWS_CONTAINER_CREDENTIALS_RELATIVE_URI'] && !env['AWS_CONTAINER_CREDENTIALS_FULL_URI'])
    return { origin: `no AWS credentials: ${absent.message}`, provider: async () => null };
  const origin = "AWS credentials from the container's endpoint";
  try {
    return { origin, provider: fromHttp() };
  } catch (error) {
    // The SDK accepts only some URLs.
    return { origin, provider: () => Promise.reject(error) };
  }
}

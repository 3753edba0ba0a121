/**
 * Obtains AWS credentials from the SDK's provider for the first source that is configured. The SDK's default chain
 * would go on to the next source if that one fails, and so hide the cause, or use another identity.
 */
import { fromHttp } from '@aws-sdk/credential-provider-http';
import { fromIni } from '@aws-sdk/credential-provider-ini';
import { fromTokenFile } from '@aws-sdk/credential-provider-web-identity';
import { systemClock } from '../../../client/system-ports.ts';
import { type Profile, readProfile, regionOf } from './aws-profile.ts';
import { withProviderTimeout } from './provider-timeout.ts';
import { CredentialsError } from './target.ts';

/** Keys from a file have no expiry time. Reading them again moves the command to new keys before the old ones end. */
const REREAD_MS = 60_000;
const clientConfig = { requestHandler: { requestTimeout: 10_000, throwOnRequestTimeout: true } };
/** A default profile with any of these settings is a source of credentials, even if the settings are incomplete. */
const CREDENTIALS_SETTING = /^(aws_(access|secret)_|credential_|role_arn|web_identity_|sso_|login_)/;

type Provider = ReturnType<typeof fromIni>;
export type Keys = Awaited<ReturnType<Provider>>;

/** `origin` names the source for messages. `keys` is null for anonymous requests. */
type Source = () => Promise<{ readonly origin: string; readonly keys: Keys | null; readonly profile: Profile }>;

/** Returns a function that gives the current keys, or reads them again. It rejects with `CredentialsError`. */
export function awsCredentials(env: NodeJS.ProcessEnv): (isRejected: boolean) => ReturnType<Source> {
  // With `defaults_mode = auto`, the SDK would request a region from the metadata address of EC2, on any machine.
  process.env['AWS_EC2_METADATA_DISABLED'] ||= 'true';
  // Stays true once it is, so that a file that is being rewritten does not change the identity.
  let hasProfile = Boolean(env['AWS_PROFILE']);
  let source: Promise<Source> | null = null;
  let readMs = 0;

  async function read(): Promise<Source> {
    readMs = systemClock.monotonicMs();
    const profile = await readProfile(env);
    hasProfile ||= Object.keys(profile).some((setting) => CREDENTIALS_SETTING.test(setting));
    const [name, provider] = chooseProvider(env, hasProfile);
    const origin = name ? `AWS credentials from ${name}` : 'no AWS credentials';
    const callerClientConfig = { region: async () => regionOf(env, profile) };
    // The error of a `credential_process` quotes its command line, which may contain a secret.
    const causeOf = ({ message }: Error): string =>
      message.replace(/^Command failed: .*/, 'credential_process failed:');
    const fail = (error: Error) => Promise.reject(new CredentialsError(`cannot get ${origin}: ${causeOf(error)}`));
    return async () => ({
      origin,
      profile,
      keys: provider ? await withProviderTimeout(() => provider({ callerClientConfig })).catch(fail) : null,
    });
  }

  return async (isRejected) => {
    if (isRejected || source === null) source = read();
    const credentials = source.then((get) => get());
    credentials.catch(() => (source = null));
    if (!(await credentials).keys?.expiration && systemClock.monotonicMs() - readMs > REREAD_MS) {
      // The working keys stay until others have been read.
      const next = read();
      next.then((get) => get().then(() => (source = next))).catch(() => undefined);
    }
    return credentials;
  };
}

/** Each provider of the SDK reads `process.env` itself, caches its keys, and renews them before they expire. */
function chooseProvider(env: NodeJS.ProcessEnv, hasProfile: boolean): [name?: string, provider?: Provider] {
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey, AWS_PROFILE: profile } = env;
  const sessionToken = env['AWS_SESSION_TOKEN'] ?? '';
  if (accessKeyId && secretAccessKey)
    return ['AWS_ACCESS_KEY_ID', async () => ({ accessKeyId, secretAccessKey, sessionToken })];
  if (env['AWS_WEB_IDENTITY_TOKEN_FILE'] && !profile)
    return ['AWS_WEB_IDENTITY_TOKEN_FILE', fromTokenFile({ clientConfig })];
  if (hasProfile) return [`the profile ${profile || 'default'}`, fromIni({ clientConfig, ignoreCache: true })];
  if (!env['AWS_CONTAINER_CREDENTIALS_RELATIVE_URI'] && !env['AWS_CONTAINER_CREDENTIALS_FULL_URI']) return [];
  // `fromHttp` throws for a URL that it does not accept.
  const provider = Promise.try(fromHttp);
  return ["the container's endpoint", async () => (await provider)()];
}

/** Reads the selected profile of the AWS files, and finds the endpoint and region in it and in the variables. */
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { getHomeDir, loadSharedConfigFiles } from '@smithy/core/config';
import { BackupError, CredentialsError } from './target.ts';

export type Profile = Readonly<Record<string, string | undefined>>;

/** Rejects if a profile that matters is missing or unreadable. The SDK would go on without it, and so use Amazon. */
export async function readProfile(env: NodeJS.ProcessEnv): Promise<Profile> {
  const name = env['AWS_PROFILE'] || 'default';
  try {
    const filepath = await checkedPath(env['AWS_SHARED_CREDENTIALS_FILE'] || '~/.aws/credentials');
    const configFilepath = await checkedPath(env['AWS_CONFIG_FILE'] || '~/.aws/config');
    const files = await loadSharedConfigFiles({ filepath, configFilepath, ignoreCache: true });
    const profile = { ...files.configFile[name], ...files.credentialsFile[name] };
    if (name !== 'default' && Object.keys(profile).length === 0)
      throw new Error(`it is in neither ${filepath} nor ${configFilepath}`);
    const services = profile['services'] ? files.configFile[`services.${profile['services']}`] : {};
    if (!services) throw new Error(`${configFilepath} has no section [services ${profile['services']}]`);
    return { ...profile, endpoint_url: services['s3.endpoint_url'] ?? profile['endpoint_url'] };
  } catch (error) {
    if (env['AWS_ACCESS_KEY_ID'] && endpointVariable(env)) return {};
    throw new CredentialsError(`cannot get AWS credentials from the profile ${name}: ${(error as Error).message}`);
  }
}

async function checkedPath(setting: string): Promise<string> {
  const path = setting.startsWith('~/') ? join(getHomeDir(), setting.slice(2)) : setting;
  const bytes = await readFile(path).catch((error: NodeJS.ErrnoException) => {
    // A service often may not enter its home directory, and then has no files there.
    if (error.code === 'ENOENT' || (setting.startsWith('~/.aws/') && !existsSync(path))) return null;
    throw new Error(`cannot read ${path}: ${error.code}`);
  });
  if (bytes?.includes(0)) throw new Error(`${path} is not in UTF-8`);
  return path;
}

const endpointVariable = (env: NodeJS.ProcessEnv) => env['AWS_ENDPOINT_URL_S3'] || env['AWS_ENDPOINT_URL'];

/** Returns null for Amazon, where the host depends on the region. */
export function endpointOf(env: NodeJS.ProcessEnv, profile: Profile): string | null {
  const url = endpointVariable(env) || profile['endpoint_url'];
  const ignore = env['AWS_IGNORE_CONFIGURED_ENDPOINT_URLS'] || profile['ignore_configured_endpoint_urls'];
  if (!url || ignore === 'true') return null;
  if (!/^https?:\/\/[^/@]+\/?$/.test(url) || !URL.canParse(url))
    throw new BackupError("AWS_ENDPOINT_URL, or a profile's endpoint_url, must have the form http[s]://host[:port]");
  return new URL(url).host === 's3.amazonaws.com' ? null : url;
}

export const regionOf = (env: NodeJS.ProcessEnv, profile: Profile): string =>
  env['AWS_REGION'] || env['AWS_DEFAULT_REGION'] || profile['region'] || 'us-east-1';

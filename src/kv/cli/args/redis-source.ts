/** Turns `--from` and its companion flags into the description of a Redis server. No error quotes the URL. */
import { REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import { readCredentialFile } from '../../config/secret-file.ts';
import type { RedisSource } from '../../tools/import/redis-connection.ts';
import { UsageError } from '../common/errors.ts';
import { booleanOption, timeoutMsOf, valueOption } from './options.ts';

const URL_FORM = 'redis[s]:// followed by [[USER]:PASSWORD@]HOST[:PORT][/DATABASE]';

export const REDIS_SOURCE_OPTIONS = {
  from: valueOption(`Copy from a running Redis or Valkey: ${URL_FORM}`),
  'from-password-file': valueOption("File with the source's password (or set QUORATE_FROM_PASSWORD)"),
  'from-ca': valueOption('CA certificate file of a rediss:// source'),
  'from-cert': valueOption('Client certificate file for a rediss:// source'),
  'from-key': valueOption('Key file of --from-cert'),
  'from-cluster-node': booleanOption('The source is a primary of a Redis Cluster: copy its share of the keys'),
} as const;

type ValueFlag = Exclude<keyof typeof REDIS_SOURCE_OPTIONS, 'from-cluster-node'>;
type Flags = Readonly<Record<ValueFlag, string | undefined> & { 'from-cluster-node': boolean; timeout: string }>;

const percentDecoded = (text: string): Buffer =>
  Buffer.from(
    text.replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16))),
    'latin1',
  );

function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null;
  const isValid =
    url &&
    /^rediss?:$/.test(url.protocol) &&
    url.hostname !== '' &&
    /^(\/\d*)?$/.test(url.pathname + url.search + url.hash);
  if (!isValid) throw new UsageError(`--from: must be ${URL_FORM}, with special characters percent-encoded`);
  return url;
}

/** Returns null without `--from`. Throws if a flag is invalid or a file is unreadable. */
export function redisSource(flags: Flags, env: NodeJS.ProcessEnv): RedisSource | null {
  const url = flags.from === undefined ? null : parseUrl(flags.from);
  const hasTls = url?.protocol === 'rediss:';
  const fileOf = (flag: ValueFlag, isUsed: boolean, needs: string): string | undefined => {
    const file = flags[flag];
    if (file !== undefined && !isUsed) throw new UsageError(`--${flag}: requires --from ${needs}`);
    return file === undefined ? undefined : readCredentialFile(`--${flag}`, file);
  };
  const [ca, cert, key] = (['from-ca', 'from-cert', 'from-key'] as const).map((flag) =>
    fileOf(flag, hasTls, 'rediss://…'),
  );
  const separate =
    fileOf('from-password-file', url !== null, 'URL')?.replace(/\r?\n$/, '') ??
    (env['QUORATE_FROM_PASSWORD'] || undefined);
  const isClusterNode = flags['from-cluster-node'];
  if (url === null && isClusterNode) throw new UsageError('--from-cluster-node: requires --from URL');
  if (url === null) return null;
  const database = url.pathname.length > 1 ? Number(url.pathname.slice(1)) : null;
  if (database !== null && database >= REDIS_DATABASES) {
    throw new UsageError(`--from: the database must be from 0 to ${REDIS_DATABASES - 1}`);
  }
  let user = percentDecoded(url.username).toString();
  let password: Buffer | null = separate === undefined ? null : Buffer.from(separate);
  if (url.password !== '') password = percentDecoded(url.password);
  // redis-cli reads `redis://SECRET@host` as a password.
  if (password === null && user !== '') [user, password] = ['', percentDecoded(url.username)];
  return {
    host: url.hostname.replace(/^\[|\]$/g, ''),
    port: Number(url.port || 6379),
    tls: hasTls ? { ca, cert, key } : null,
    user,
    password,
    database,
    isClusterNode,
    timeoutMs: timeoutMsOf(flags),
  };
}

/** Options shared by several commands. */

import type { Argv, Options } from 'yargs';
import { MAX_PLAN_LATENCY_MS } from '../../api/limits/cluster-limits.ts';
import { withoutLogin } from '../../api/text/url.ts';
import { UsageError } from '../common/errors.ts';
import type { OutputFormat } from '../common/output.ts';
import { parseByteSize, parseDuration } from './values.ts';

export interface GlobalOptions {
  endpoints: string;
  ca: string | undefined;
  'token-file': string | undefined;
  'cluster-id': string | undefined;
  output: OutputFormat;
  timeout: string;
  session: string | undefined;
}

const DEFAULT_ENDPOINTS = '127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003';
const FORMATS: readonly OutputFormat[] = ['table', 'json', 'yaml'];

function defaultFormat(env: NodeJS.ProcessEnv): OutputFormat {
  const text = env['QUORATE_OUTPUT'] || 'table';
  const format = FORMATS.find((each) => each === text);
  if (format !== undefined) return format;
  throw new UsageError(`QUORATE_OUTPUT: must be one of ${FORMATS.join(', ')}, not ${JSON.stringify(text)}`);
}

/** Adds the options that every command inherits. */
export function withGlobalOptions(yargs: Argv, env: NodeJS.ProcessEnv): Argv<GlobalOptions> {
  const endpoints = env['QUORATE_ENDPOINTS'] || DEFAULT_ENDPOINTS;
  return yargs
    .option('endpoints', {
      type: 'string',
      requiresArg: true,
      describe: 'Comma-separated node URLs (env: QUORATE_ENDPOINTS)',
      default: endpoints,
      defaultDescription: JSON.stringify(withoutLogin(endpoints)),
    })
    .option('ca', valueOption('CA certificate file of a cluster with TLS (env: QUORATE_CA)'))
    .option('token-file', valueOption('File with an access token (env: QUORATE_TOKEN_FILE, or QUORATE_TOKEN)'))
    .option('cluster-id', valueOption('Fail unless the cluster has this id (env: QUORATE_CLUSTER_ID)'))
    .option('output', {
      alias: 'o',
      choices: FORMATS,
      requiresArg: true,
      describe: 'Output format (env: QUORATE_OUTPUT)',
      default: defaultFormat(env),
    })
    .option('timeout', {
      type: 'string',
      requiresArg: true,
      describe: 'Timeout per request, including retries',
      default: '10s',
    })
    .option('session', valueOption('File that carries a session token between commands'))
    .group(
      ['endpoints', 'ca', 'token-file', 'cluster-id', 'output', 'timeout', 'session', 'help', 'version'],
      'Global options:',
    );
}

const MAX_TIMEOUT_MS = 300_000;

export const timeoutMsOf = ({ timeout }: Pick<GlobalOptions, 'timeout'>): number =>
  Math.min(MAX_TIMEOUT_MS, parseDuration('--timeout', timeout));

/** Hides options from subcommands. Otherwise `reshard cancel --dry-run` would be accepted and really cancel. */
export function localOptions<O extends Readonly<Record<string, Options>>>(options: O): O {
  const own = Object.entries(options).map(([name, option]) => [name, { ...option, global: false }]);
  return Object.fromEntries(own) as O;
}

/** An option with a value. Values are always strings: commands parse numbers themselves, for better errors. */
export const valueOption = (describe: string) => ({ type: 'string', requiresArg: true, describe }) as const;

export const booleanOption = (describe: string, initial = false) =>
  ({ type: 'boolean', default: initial, describe }) as const;

export const WATCH_OPTION = booleanOption('Show progress until finished');
export const WAIT_OPTION = booleanOption('Wait for completion (--no-wait returns immediately)', true);
export const YES_OPTION = booleanOption('Do not ask for confirmation on a terminal');
export const IDEMPOTENCY_KEY_OPTION = valueOption('Token that makes it safe to rerun this command for 10 minutes');

export const ENC_OPTION = {
  choices: ['utf8', 'b64url'] as const,
  requiresArg: true,
  describe: 'Encoding of keys on the command line',
  default: 'utf8' as 'utf8' | 'b64url',
};

export const PLAN_LIMIT_OPTIONS = {
  'max-pause': valueOption('Target pause per cutover, e.g. 50ms (best effort)'),
  'max-rate': valueOption('Maximum copy rate per second, e.g. 10MiB'),
  'max-latency': valueOption("The clients' p99 that the plan may cause, e.g. 20ms (default: throttle.latency_ms)"),
  fast: booleanOption("Work at full speed, whatever it does to the clients' latency"),
} as const;

interface PlanLimits {
  readonly maxPauseMs?: number;
  readonly maxRateBytes?: number;
  readonly maxLatencyMs?: number;
  readonly fast?: boolean;
}

const MIN_RATE_BYTES = 1024;

/** Parses `PLAN_LIMIT_OPTIONS`. The result contains only the limits that were given. */
export function parsePlanLimits(args: {
  readonly maxPause?: string | undefined;
  readonly maxRate: string | undefined;
  readonly maxLatency: string | undefined;
  readonly fast: boolean | undefined;
}): PlanLimits {
  const { maxPause, maxRate, maxLatency, fast } = args;
  if (fast && maxLatency !== undefined) {
    throw new UsageError('--max-latency: cannot be combined with --fast, which means no latency limit');
  }
  const maxLatencyMs = maxLatency === undefined ? undefined : parseDuration('--max-latency', maxLatency);
  if (maxLatencyMs !== undefined && maxLatencyMs > MAX_PLAN_LATENCY_MS) {
    throw new UsageError(`--max-latency: must be at most ${MAX_PLAN_LATENCY_MS / 1_000}s; for no limit, use --fast`);
  }
  const rateBytes = maxRate === undefined ? undefined : parseByteSize('--max-rate', maxRate);
  if (rateBytes !== undefined && rateBytes < MIN_RATE_BYTES) {
    throw new UsageError(`--max-rate: must be at least 1KiB, not ${JSON.stringify(maxRate)}`);
  }
  return {
    ...(maxPause === undefined ? {} : { maxPauseMs: parseDuration('--max-pause', maxPause) }),
    ...(rateBytes === undefined ? {} : { maxRateBytes: rateBytes }),
    ...(maxLatencyMs === undefined ? {} : { maxLatencyMs }),
    ...(fast && { fast }),
  };
}

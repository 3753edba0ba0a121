/** Defines `--config` and one flag per node setting, and loads the configuration from them. */

import type { Argv } from 'yargs';
import type { ConfigSources } from '../../config/config.ts';
import { environmentName, flagName, SETTINGS } from '../../config/config-settings.ts';
import { valueOption } from '../args/options.ts';
import { CliError } from '../common/errors.ts';

export function withConfigFlags<T>(yargs: Argv<T>): Argv<T & { config: string | undefined }> {
  const withFile = yargs.option('config', valueOption('YAML configuration file (env: QUORATE_CONFIG)'));
  for (const { path, kind, describe } of SETTINGS) {
    const option = kind === 'boolean' ? { type: kind, describe } : valueOption(describe);
    withFile.option(flagName(path), { ...option, group: 'Settings:' });
  }
  return withFile;
}

function configSources(args: object, env: NodeJS.ProcessEnv): ConfigSources {
  const given = new Map<string, unknown>(Object.entries(args));
  const text = (name: string): string | undefined => {
    const value = given.get(name);
    return value === undefined ? undefined : String(value);
  };
  return {
    file: text('config') ?? env['QUORATE_CONFIG'],
    env,
    flags: Object.fromEntries(SETTINGS.map(({ path }) => [path, text(flagName(path))])),
  };
}

/** Loads the configuration from parsed flags, the environment and the file. Throws `CliError` if it is invalid. */
export async function loadConfig(args: object) {
  const { loadNodeConfig } = await import('../../config/config.ts');
  const sources = configSources(args, process.env);
  const loaded = loadNodeConfig(sources);
  if (loaded.ok) return loaded;
  const needsFile =
    sources.file === undefined &&
    SETTINGS.every(({ path }) => (sources.flags[path] ?? sources.env[environmentName(path)]) === undefined);
  const hint = "; pass a configuration file with --config FILE, or run 'quorate dev' for a local cluster";
  throw new CliError(loaded.error + (needsFile ? hint : ''));
}

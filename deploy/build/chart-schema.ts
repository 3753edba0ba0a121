/**
 * `npm run build:chart`: derives the chart's validation from the node's configuration schema, so that Helm rejects a
 * setting that would keep a pod from starting. The results are committed, and a test checks that they are current.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import { configSchema } from '../../src/kv/config/config-schema.ts';
import { KNOWN_VARIABLES, SETTINGS } from '../../src/kv/config/config-settings.ts';

type Schema = z.core.JSONSchema.BaseSchema;

export const CHART = join(import.meta.dirname, '../helm');

/** The chart derives these settings from its other values. */
const SET_BY_CHART = {
  id: true,
  data_dir: true,
  advertise: true,
  labels: true,
  bootstrap: true,
  join: true,
  insecure: true,
  workers: true,
} as const;

/** Returns the contents of the generated files by name. Of values.schema.json, only `config` is generated. */
export function chartFiles(): Record<string, object> {
  const overridable = configSchema.omit(SET_BY_CHART);
  const { $schema: _, ...config } = z.toJSONSchema(overridable, {
    target: 'draft-7',
    io: 'input',
    // `config` is merged into the chart's own settings, which have the required fields.
    override: ({ jsonSchema }) => delete jsonSchema.required,
  });
  const sizes = SETTINGS.flatMap(({ path }) => {
    const field = path.split('.').reduce<Schema | undefined>((at, name) => at?.properties?.[name] as Schema, config);
    return field?.['x-size'] === undefined ? [] : [[path, field['x-size']]];
  });
  const values = JSON.parse(readFileSync(join(CHART, 'values.schema.json'), 'utf8'));
  const { raft, limits } = overridable.parse({});
  return {
    'values.schema.json': { ...values, properties: { ...values.properties, config } },
    // For the rules in templates/validate-config.yaml. Helm does not let templates read values.schema.json.
    'node-settings.json': {
      sizes: Object.fromEntries(sizes),
      defaults: { raft, limits },
      variables: [...KNOWN_VARIABLES],
    },
  };
}

if (process.argv[1] === import.meta.filename) {
  for (const [name, content] of Object.entries(chartFiles())) writeFileSync(join(CHART, name), JSON.stringify(content));
  execFileSync('biome', ['format', '--write', CHART], { stdio: 'inherit' });
}

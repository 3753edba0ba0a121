import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { CHART, chartFiles } from '../../deploy/build/chart-schema.ts';

it.each(Object.entries(chartFiles()))("keeps the chart's %s equal to the node's schema", (name, content) => {
  expect(JSON.parse(readFileSync(join(CHART, name), 'utf8')), 'run `npm run build:chart`').toEqual(content);
});

/** Builds `dist/`. Independent steps run in parallel, because every `npm test` waits for them. */
import { tsc } from './tsc.js';

await Promise.all([
  import('./bundle.js'),
  import('./bundle-console.js'),
  import('./bundle-client.js'),
  import('./declare-client.js'),
  tsc('-p', 'deploy/build/tsconfig.embedded.json'),
]);
await import('./link-client.js');

/** Builds `dist/`. Independent steps run in parallel, because every `npm test` waits for them. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');

async function emitDeclarations(project: string): Promise<void> {
  const args = [join(ROOT, 'node_modules/typescript/bin/tsc'), '-p', join(ROOT, project)];
  const [code] = await once(spawn(process.execPath, args, { stdio: 'inherit' }), 'exit');
  if (code !== 0) throw new Error(`tsc -p ${project} failed`);
}

await Promise.all([
  import('./bundle.js'),
  import('./bundle-console.js'),
  emitDeclarations('tsconfig.build.json').then(() => import('./bundle-client.js')),
  emitDeclarations('deploy/build/tsconfig.embedded.json'),
]);

/**
 * Enforces the layering in docs/architecture.md. Type-only imports count like any other. Biome cannot do this: it
 * compares the text of an import and not the file that it names, and applies only one list of restrictions to a file.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, posix } from 'node:path';
import { parseSync, Visitor } from 'oxc-parser';
import { expect, it } from 'vitest';
import { pathsBelow } from '../support/repository.ts';

const ROOT = join(import.meta.dirname, '../..');

/** Within each folder, a subfolder may import only those listed before it. */
const LAYERS = {
  src: 'raft shardctrl kv',
  'src/shardctrl': 'model planner state migration membership balance upgrade',
  'src/kv':
    'api client console tools config storage cluster auth data reshard maintenance telemetry server redis node chaos cli',
  'src/kv/tools': 'logs import backup mirror bench',
  'src/kv/storage': 'engine store',
  'src/kv/cluster': 'rpc throttle time map capacity peers replica tasks outages executor membership',
  'src/kv/data': 'snapshot-reads routing views list delete txn watch log lease broadcast space',
  'src/kv/reshard': 'cleanup load migration',
  'src/kv/maintenance': 'compaction verify recovery backup restore',
  'src/kv/telemetry': 'monitor metrics traces',
  'src/kv/server': 'admin admission http',
  'src/kv/redis': 'protocol keyspace commands steps scripts pubsub connections',
  'src/kv/server/admin': 'status members plans',
  'src/kv/console': 'styles lib ui cluster reshard overview keys locks access shell',
  'src/kv/storage/store': 'format state commands txn migration verify recovery backup sizes',
};

/** Helpers without dependencies, which any module may import directly. */
const STANDALONE =
  /^src\/(crc|file-system|mutex|node-internals|seeded-random|shardctrl\/model\/(slots|slot-ranges|feature-level|drain-check)|raft\/(byte-reader|sorted-rows|transport\/(address|worker-id)))\.ts$/;

/** Returns what a file imports (repository paths or package names). */
function scan(file: string): { file: string; imports: string[] } {
  const text = readFileSync(join(ROOT, file), 'utf8');
  const imports: string[] = [];
  const onImport = ({ source }: { source: object | null }): void => {
    if (source === null || !('value' in source)) return;
    const name = String(source.value);
    imports.push(name.startsWith('.') ? posix.join(dirname(file), name) : name);
  };
  new Visitor({
    ImportDeclaration: onImport,
    ImportExpression: onImport,
    ExportAllDeclaration: onImport,
    ExportNamedDeclaration: onImport,
  }).visit(parseSync(file, text).program);
  // Import paths do not distinguish the two extensions.
  return { file: file.replace(/\.tsx$/, '.ts'), imports };
}

const sources = pathsBelow('src')
  .filter((file) => /\.tsx?$/.test(file))
  .map(scan);
const inSrc = (path: string): boolean => path.startsWith('src/');
const importsWhere = (matches: (from: string, to: string) => boolean): string[] =>
  sources.flatMap(({ file, imports }) => imports.filter((to) => matches(file, to)).map((to) => `${file} -> ${to}`));

it('detects imports', () => {
  expect(importsWhere((_, to) => inSrc(to)).length).toBeGreaterThan(200);
});

it.each(Object.entries(LAYERS))('imports only lower layers within %s', (folder, order) => {
  const layers = order.split(' ');
  const subfolders = readdirSync(join(ROOT, folder), { withFileTypes: true }).filter((entry) => entry.isDirectory());
  expect(subfolders.map(({ name }) => name).sort()).toEqual(layers.toSorted());
  const rank = (path: string): number => layers.findIndex((layer) => path.startsWith(`${folder}/${layer}/`));
  expect(importsWhere((from, to) => rank(from) >= 0 && rank(to) > rank(from))).toEqual([]);
});

it.each(['src/raft/', 'src/shardctrl/', 'src/kv/storage/store/', 'src/kv/storage/engine/'])(
  'imports %s only through an index',
  (folder) => {
    const isPrivate = (to: string): boolean =>
      to.startsWith(folder) && !to.endsWith('/index.ts') && !STANDALONE.test(to);
    expect(importsWhere((from, to) => !from.startsWith(folder) && isPrivate(to))).toEqual([]);
  },
);

it('keeps the consensus core free of dependencies', () => {
  expect(importsWhere((from, to) => from.startsWith('src/raft/core/') && !to.startsWith('src/raft/core/'))).toEqual([]);
});

it.each([
  { folder: 'api', uses: [] },
  { folder: 'client', uses: ['api'] },
  { folder: 'console', uses: ['api', 'client'] },
  { folder: 'tools', uses: ['api', 'client'] },
  { folder: 'server/admission', uses: ['api'] },
  { folder: 'server/http', uses: ['api', 'server/admission'] },
  { folder: 'redis', uses: ['api', 'server/admission'] },
])('lets $folder import only $uses and standalone helpers', ({ folder, uses }) => {
  const isIn = (path: string, name: string): boolean => path.startsWith(`src/kv/${name}/`);
  const allowed = (path: string): boolean =>
    [folder, ...uses].some((name) => isIn(path, name)) || STANDALONE.test(path);
  expect(sources.some(({ file }) => isIn(file, folder))).toBe(true);
  expect(importsWhere((from, to) => isIn(from, folder) && inSrc(to) && !allowed(to))).toEqual([]);
});

it('does not import the console, which runs only in browsers', () => {
  const inConsole = (path: string): boolean => path.startsWith('src/kv/console/');
  expect(importsWhere((from, to) => !inConsole(from) && inConsole(to))).toEqual([]);
});

it('lets the chaos harness use nothing of the server, and loads it only for its command', () => {
  const inChaos = (path: string): boolean => /^src\/kv\/(chaos\/|cli\/chaos\/run-chaos\.ts$)/.test(path);
  const isOfServer = (path: string): boolean => /^src\/kv\/(?!api|client|chaos|cli)/.test(path);
  expect(importsWhere((from, to) => inChaos(from) && isOfServer(to))).toEqual([]);
  expect(importsWhere((from, to) => !inChaos(from) && inChaos(to))).toEqual([
    'src/kv/cli/commands/chaos.ts -> src/kv/cli/chaos/run-chaos.ts',
  ]);
  expect(readFileSync(join(ROOT, 'src/kv/cli/commands/chaos.ts'), 'utf8')).toContain("import('../chaos/run-chaos.ts')");
});

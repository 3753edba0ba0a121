/** Enforces the layering in docs/architecture.md. Type-only imports count like any other. */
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

/** The only modules that may do I/O or use real time and randomness. All others get these through ports. */
const ADAPTERS = [
  /^src\/(file-system|node-internals)\.ts$/,
  /^src\/raft\/log\/(.*\/)?(node-log-files|worker-log-storage|log-worker|directory-lock)\.ts$/,
  /^src\/raft\/transport\//,
  /^src\/kv\/telemetry\/(stdout-logger|traces\/(otlp-export|sdk-options))\.ts$/,
  /^src\/kv\/tools\/import\/(redis-connection|source-clock)\.ts$/,
  /^src\/kv\/tools\/(bench\/http-pool|backup\/restore-journal)\.ts$/,
  /^src\/kv\/tools\/backup\/archive\/(cipher|key-file|directory-target|s3-target|aws-profile|provider-timeout)\.ts$/,
  /^src\/kv\/(storage\/engine|console|config\/tls|server\/(admission|http)|node\/embedded|chaos|cli)\//,
  /^src\/kv\/redis\/(redis-api|scripts\/script-(thread|worker)|connections\/connection)\.ts$/,
  /^src\/kv\/client\/(transport\/.*|system-ports)\.ts$/,
  /^src\/kv\/(auth\/token-files|config\/((config|secret)-file|home-path|resources\/process-limits)|telemetry\/telemetry)\.ts$/,
  /^src\/kv\/node\/(address-file|data-dir|disk-probe|disk-reserve|marker-files|identity|listeners|quarantine|start-node|system-ports|workers\/.*)\.ts$/,
];
const IO_MODULE =
  /^(node:(fs|net|https?|tls|dgram|child_process|worker_threads|os)\b|(level|express|axios|ioredis|undici)$|@opentelemetry\/(sdk|exporter))/;
const NONDETERMINISTIC_CALL =
  /^(new Date\(\)|(Date\.now|performance\.now|Math\.random|set(Timeout|Interval|Immediate)|random(UUID|Bytes))\()/;
/** Helpers without dependencies, which any module may import directly. */
const STANDALONE =
  /^src\/(crc|file-system|mutex|node-internals|seeded-random|shardctrl\/model\/(slots|slot-ranges|feature-level|drain-check)|raft\/(byte-reader|sorted-rows|transport\/(address|worker-id)))\.ts$/;

/** Returns what a file imports (repository paths or package names) and the text of its calls. */
function scan(file: string): { file: string; text: string; imports: string[]; calls: string[] } {
  const text = readFileSync(join(ROOT, file), 'utf8');
  const imports: string[] = [];
  const calls: string[] = [];
  const onImport = ({ source }: { source: object | null }): void => {
    if (source === null || !('value' in source)) return;
    const name = String(source.value);
    imports.push(name.startsWith('.') ? posix.join(dirname(file), name) : name);
  };
  const onCall = ({ start, end }: { start: number; end: number }): void => void calls.push(text.slice(start, end));
  new Visitor({
    ImportDeclaration: onImport,
    ImportExpression: onImport,
    ExportAllDeclaration: onImport,
    ExportNamedDeclaration: onImport,
    CallExpression: onCall,
    NewExpression: onCall,
  }).visit(parseSync(file, text).program);
  // Import paths do not distinguish the two extensions.
  return { file: file.replace(/\.tsx$/, '.ts'), text, imports, calls };
}

const modules = ['src', 'test']
  .flatMap(pathsBelow)
  .filter((file) => /\.tsx?$/.test(file))
  .map(scan);
const inSrc = (path: string): boolean => path.startsWith('src/');
const isAdapter = (file: string): boolean => ADAPTERS.some((pattern) => pattern.test(file));
const sources = modules.filter(({ file }) => inSrc(file));
const importsWhere = (matches: (from: string, to: string) => boolean): string[] =>
  sources.flatMap(({ file, imports }) => imports.filter((to) => matches(file, to)).map((to) => `${file} -> ${to}`));

it('detects imports and calls', () => {
  expect(importsWhere((_, to) => inSrc(to)).length).toBeGreaterThan(200);
  expect(sources.flatMap(({ calls }) => calls)).toContainEqual(expect.stringMatching(NONDETERMINISTIC_CALL));
});

it('has no import cycles', () => {
  const unvisited = new Map(modules.map(({ file, imports }) => [file, imports]));
  const cycles: string[] = [];
  const visit = (file: string, path: string[]): void => {
    if (path.includes(file)) cycles.push([...path.slice(path.indexOf(file)), file].join(' -> '));
    const imports = unvisited.get(file) ?? [];
    unvisited.delete(file);
    for (const target of imports) visit(target, [...path, file]);
  };
  for (const { file } of modules) visit(file, []);
  expect(cycles).toEqual([]);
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

it('does I/O only in adapters', () => {
  expect(importsWhere((from, to) => IO_MODULE.test(to) && !isAdapter(from))).toEqual([]);
});

it('uses real time and randomness only in adapters', () => {
  const offenders = sources.filter(
    ({ file, calls }) => !isAdapter(file) && calls.some((call) => NONDETERMINISTIC_CALL.test(call)),
  );
  expect(offenders.map(({ file }) => file)).toEqual([]);
});

it('uses private methods, iterators and debug output of LevelDB only in level-binding.ts', () => {
  const isPrivate = (call: string): boolean => /\._[a-z]\w*\(|\.iterator[(<]|'leveldb\.(?!num-files)/.test(call);
  const users = sources.filter(({ calls }) => calls.some(isPrivate));
  expect(users.map(({ file }) => file)).toEqual(['src/kv/storage/engine/level-binding.ts']);
});

it('uses undocumented members of sockets and servers only in node-internals.ts', () => {
  const internal =
    /(\w[?!]?\.|\)\.|\{ )_[a-z]\w*\b(?!\()|shouldKeepAlive|httpAllow|\.listeners\(|(Socket|Server)\.prototype/;
  expect(sources.filter(({ text }) => internal.test(text)).map(({ file }) => file)).toEqual(['src/node-internals.ts']);
});

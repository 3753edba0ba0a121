/** An installation of the chart in a namespace of its own, controlled through kubectl and Helm. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { until } from '../../src/kv/chaos/support/until.ts';
import type { ClusterView } from '../../src/kv/client/index.ts';
import type { Commands } from './writer.ts';

const CHART = join(import.meta.dirname, '../../deploy/helm');
const WAIT_MS = 420_000;
const TIMEOUT = `--timeout=${WAIT_MS}ms`;
const POLL_MS = 2_000;

interface Pod {
  metadata: { name: string; uid: string; labels: Record<string, string>; deletionTimestamp?: string };
  spec: { nodeName: string };
  status: {
    containerStatuses?: { ready: boolean; restartCount: number; lastState: { terminated?: { exitCode: number } } }[];
  };
}

const isReady = ({ metadata, status }: Pod): boolean =>
  metadata.deletionTimestamp === undefined && status.containerStatuses?.[0]?.ready === true;

export const podNames = (count: number): string[] => Array.from({ length: count }, (_, i) => `quorate-${i}`);

/** Polls until `probe` resolves to something other than false. Rejects after `WAIT_MS`. */
export const eventually = (what: string, probe: () => Promise<unknown>) => until(what, WAIT_MS, probe, POLL_MS);

/** Returns the Helm flag that selects `image`, which is `repository:tag`. */
export const imageFlag = (image: string): string =>
  `--set-string=image.repository=${image.replace(/:(?=[^:]*$)/, ',image.tag=')}`;

export class Release {
  /** The image of this checkout. */
  readonly image: string;
  readonly namespace = `quorate-test-${randomBytes(3).toString('hex')}`;
  readonly #children: ChildProcess[] = [];
  #writer: { input: NodeJS.WritableStream; replies: AsyncIterator<string> } | undefined;

  constructor(image: string) {
    this.image = image;
  }

  /** Returns stdout. Rejects with stderr if the program fails. */
  async #run(program: string, args: readonly string[], input?: object): Promise<string> {
    const running = promisify(execFile)(program, ['--namespace', this.namespace, ...args], { timeout: 2 * WAIT_MS });
    running.child.stdin!.end(JSON.stringify(input));
    return (await running).stdout;
  }

  kubectl(...args: string[]): Promise<string> {
    return this.#run('kubectl', args);
  }

  /** Runs commands of the documentation in the namespace, from a temporary directory that has `deploy/helm`. */
  async shell(commands: string): Promise<void> {
    const cwd = mkdtempSync(join(tmpdir(), 'quorate-kubernetes-'));
    const wrappers = ['kubectl', 'helm'].map((name) => `${name}() { command ${name} -n ${this.namespace} "$@"; }\n`);
    try {
      symlinkSync(join(CHART, '..'), join(cwd, 'deploy'));
      await promisify(execFile)('bash', ['-ec', wrappers.join('') + commands], { cwd, timeout: 2 * WAIT_MS });
    } finally {
      rmSync(cwd, { recursive: true });
    }
  }

  /** Runs the CLI against the Service. */
  quorate(...args: string[]): Promise<string> {
    return this.kubectl('exec', 'writer', '--', 'quorate', ...args);
  }

  async status(): Promise<ClusterView> {
    return JSON.parse(await this.quorate('status', '--output=json'));
  }

  /** Installs a chart with its default security and an encrypted continuous backup, and starts the writer's pod. */
  async install(logDir: string, chart = CHART, image = this.image): Promise<void> {
    await this.kubectl('create', 'namespace', this.namespace);
    await this.kubectl('label', 'namespace', this.namespace, 'pod-security.kubernetes.io/enforce=restricted');
    void this.#saveLogs(logDir);
    const key = randomBytes(32).toString('hex');
    await this.kubectl('create', 'secret', 'generic', 'backup-key', `--from-literal=backup.key=${key}`);
    await this.#run('kubectl', ['create', '--filename=-'], {
      apiVersion: 'v1',
      kind: 'PersistentVolumeClaim',
      metadata: { name: 'backups' },
      spec: { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } },
    });
    await this.#run('helm', ['install', 'quorate', chart, imageFlag(image), '--values=-', '--wait', TIMEOUT], {
      // The writer's transactions span shards, and each of five pods is to receive a replica.
      bootstrap: { shards: 2 },
      backup: { enabled: true, claimName: 'backups', keySecret: 'backup-key' },
      // Five pods, the writer, the backup and a hook must fit on a host with two cores.
      resources: { requests: { cpu: '200m', memory: '512Mi' } },
    });
    await this.#startWriter();
  }

  async upgrade(...flags: string[]): Promise<void> {
    await this.#run('helm', ['upgrade', 'quorate', CHART, '--reuse-values', '--wait', TIMEOUT, ...flags]);
  }

  /** Returns to the previous revision. */
  async rollback(): Promise<void> {
    await this.#run('helm', ['rollback', 'quorate', '--wait', TIMEOUT]);
  }

  async pods(): Promise<Pod[]> {
    const { items } = JSON.parse(await this.kubectl('get', 'pods', '--output=json')) as { items: Pod[] };
    return items.filter(({ metadata }) => /^quorate-\d+$/.test(metadata.name));
  }

  async restart(): Promise<void> {
    await this.kubectl('rollout', 'restart', 'statefulset/quorate');
    await this.whenRolledOut();
  }

  async whenRolledOut(): Promise<void> {
    await this.kubectl('rollout', 'status', 'statefulset/quorate', TIMEOUT);
  }

  /** Evicts a pod as soon as the disruption budget allows it, as `kubectl drain` does. */
  async evict(name: string): Promise<void> {
    const path = `/api/v1/namespaces/${this.namespace}/pods/${name}/eviction`;
    const eviction = { apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } };
    const send = () => this.#run('kubectl', ['create', '--raw', path, '--filename=-'], eviction);
    await eventually(`the eviction of ${name}`, send);
  }

  /** Waits until exactly `count` pods exist, and all are ready. */
  async whenReady(count: number): Promise<void> {
    const probe = () => this.pods().then((pods) => pods.length === count && pods.every(isReady));
    await eventually(`${count} ready pods`, probe);
  }

  /** Also waits until these pods are the cluster's only nodes, each has a replica, and all shards are complete. */
  async whenHealthy(count: number): Promise<void> {
    await this.whenReady(count);
    const probe = async (): Promise<boolean> => {
      const { nodes, shards, controller } = await this.status();
      const members = shards.flatMap((shard) => shard.members);
      const hosts = new Set([...members.map(({ node }) => node), ...controller.members]);
      return (
        nodes.length === count &&
        nodes.every(({ state }) => state === 'healthy') &&
        podNames(count).every((name) => hosts.has(name)) &&
        shards.every((shard) => shard.members.length === 3) &&
        members.every(({ role, state }) => state === 'ok' && role !== 'learner')
      );
    };
    await eventually(`a healthy cluster of ${count} nodes`, probe);
  }

  /** Waits until each pod has the name and the zone, if any, of its Kubernetes node as its labels. */
  async whenLabelled(): Promise<void> {
    for (const { metadata, spec } of await this.pods()) {
      const node = JSON.parse(await this.kubectl('get', 'node', spec.nodeName, '--output=json'));
      const zone = node.metadata.labels['topology.kubernetes.io/zone'];
      const probe = async (): Promise<boolean> =>
        (await this.status()).nodes.some(
          ({ id, labels }) => id === metadata.name && labels['host'] === spec.nodeName && labels['zone'] === zone,
        );
      await eventually(`${metadata.name} to be in zone ${zone}`, probe);
    }
  }

  /** Sends a command to `writer.ts` and returns its result. */
  async writer<C extends keyof Commands>(command: C): Promise<Awaited<ReturnType<Commands[C]>>> {
    this.#writer!.input.write(`${command}\n`);
    const { done, value } = await this.#writer!.replies.next();
    if (done) throw new Error('the writer has exited');
    return JSON.parse(value);
  }

  /** The writer runs inside the cluster because `kubectl port-forward` would bypass the Service's balancing. */
  async #startWriter(): Promise<void> {
    await this.kubectl('create', 'configmap', 'writer', `--from-file=writer.mts=${import.meta.dirname}/writer.ts`);
    const { spec } = JSON.parse(await this.kubectl('get', 'pod', 'quorate-0', '--output=json'));
    const [{ imagePullPolicy, securityContext }] = spec.containers;
    const sources = [
      { configMap: { name: 'writer' } },
      { secret: { name: 'quorate-ca', items: [{ key: 'ca.crt', path: 'ca.crt' }] } },
      { secret: { name: 'quorate-tokens' } },
    ];
    const container = {
      name: 'writer',
      image: this.image,
      imagePullPolicy,
      securityContext,
      command: ['sleep', '86400'],
      resources: { requests: { cpu: '200m' } },
      env: [
        { name: 'QUORATE_ENDPOINTS', value: `https://quorate.${this.namespace}.svc:7001` },
        { name: 'QUORATE_CA', value: '/test/ca.crt' },
        { name: 'QUORATE_TOKEN_FILE', value: '/test/root.token' },
      ],
      volumeMounts: [
        { name: 'test', mountPath: '/test' },
        { name: 'work', mountPath: '/work' },
      ],
    };
    await this.#run('kubectl', ['create', '--filename=-'], {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name: 'writer' },
      spec: {
        terminationGracePeriodSeconds: 0,
        securityContext: spec.securityContext,
        containers: [container],
        volumes: [
          { name: 'test', projected: { sources } },
          { name: 'work', emptyDir: {} },
        ],
      },
    });
    await this.kubectl('wait', '--for=condition=Ready', 'pod/writer', TIMEOUT);
    const child = this.#spawn(['exec', '--stdin', 'writer', '--', 'node', '/test/writer.mts'], 'pipe');
    this.#writer = { input: child.stdin!, replies: createInterface({ input: child.stdout! })[Symbol.asyncIterator]() };
  }

  /** Starts a kubectl that runs until `close`. */
  #spawn(args: readonly string[], stdout: 'pipe' | number) {
    const child = spawn('kubectl', ['--namespace', this.namespace, ...args], { stdio: ['pipe', stdout, 'inherit'] });
    this.#children.push(child);
    return child;
  }

  /** Follows the log of every container, because the kubelet deletes a pod's logs with the pod. */
  async #saveLogs(dir: string): Promise<void> {
    mkdirSync(dir, { recursive: true });
    const format = '--output=jsonpath={.metadata.name} {.status.containerStatuses[0].containerID}{"\\n"}';
    const followed = new Set<string>();
    for await (const line of createInterface({
      input: this.#spawn(['get', 'pods', '--watch', format], 'pipe').stdout!,
    })) {
      const [pod, container] = line.split(' ');
      if (!container || followed.has(container)) continue;
      followed.add(container);
      const file = openSync(join(dir, `${pod}.log`), 'a');
      this.#spawn(['logs', '--follow', pod!], file);
      closeSync(file);
    }
  }

  /** Uninstalls the chart, and returns how many milliseconds the pods took to stop. */
  async uninstall(): Promise<number> {
    const startMs = performance.now();
    await this.#run('helm', ['uninstall', 'quorate']);
    await this.whenReady(0);
    return performance.now() - startMs;
  }

  /** Deletes the namespace with its volumes, and the cluster role that a failed run leaves. */
  async close(): Promise<void> {
    for (const child of this.#children) child.kill();
    await this.kubectl(
      'delete',
      'clusterrole,clusterrolebinding',
      `quorate-zone.${this.namespace}`,
      '--ignore-not-found',
    );
    await this.kubectl('delete', 'namespace', this.namespace, '--ignore-not-found', '--wait=false');
  }
}

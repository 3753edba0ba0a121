/**
 * Runs a pod of the chart as local processes, with its rendered arguments, variables and volumes. Only two things are
 * changed: mount paths move into a directory, and the node listens on the pod's own loopback address.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  renameSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { get } from 'node:https';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { nodeEnvironment } from '../support/local-cluster.ts';
import { PROGRAM } from '../support/program.ts';
import { type Container, find, type Manifest, type PodSpec, type ProbeName, type VolumeSource } from './chart.ts';

const SUBNET = `127.${1 + (process.pid % 250)}.0`;
const PROBE_INTERVAL_MS = 200;
let podCount = 0;

export class LocalPod {
  readonly ip = `${SUBNET}.${++podCount}`;
  readonly name: string;
  /** Stands for the pod's persistent volume, and is the same for all pods of one name. */
  readonly claim: string;
  /** The pod's zone label, or an empty string. Set it before the start. */
  zone = '';
  readonly #manifests: readonly Manifest[];
  readonly #spec: PodSpec;
  readonly #dir: string;
  readonly #root: string;
  readonly #dnsRecords: string;
  #process: ChildProcess | undefined;

  /** @param clusterDir holds the claims, the DNS records and the logs of all pods */
  constructor(clusterDir: string, manifests: readonly Manifest[], name: string, spec: PodSpec) {
    this.name = name;
    this.claim = join(clusterDir, name);
    this.#manifests = manifests;
    this.#spec = spec;
    this.#dir = mkdtempSync(join(clusterDir, 'pod-'));
    this.#root = join(this.#dir, 'root');
    this.#dnsRecords = clusterDir;
    mkdirSync(join(this.claim, 'lost+found'), { recursive: true });
    for (const volume of spec.volumes) this.#fill(this.#volumePath(volume.name), volume);
  }

  /** Points a DNS name at this pod, atomically, because other pods may be reading it. */
  publish(host: string): void {
    writeFileSync(join(this.#dir, host), this.ip);
    renameSync(join(this.#dir, host), join(this.#dnsRecords, host));
  }

  /** Runs a container to completion. */
  async run(container: Container): Promise<void> {
    const unmount = this.#mount(container);
    await this.exec(container.args, container);
    unmount();
  }

  /** Runs a container that has its own command to completion, with `quorate` as the only program on the PATH. */
  async runCommand(): Promise<void> {
    const [container] = this.#spec.containers;
    this.#mount(container);
    const { argv, env } = this.#command(container, []);
    const script = `#!/bin/sh\nexec '${[process.execPath, ...argv].join("' '")}' "$@"\n`;
    writeFileSync(join(this.#dir, 'quorate'), script, { mode: 0o755 });
    const [program, ...args] = container.command!;
    await promisify(execFile)(`/bin/${program}`, args, { env: { ...env, PATH: this.#dir } });
  }

  async start(): Promise<void> {
    for (const container of this.#spec.initContainers ?? []) await this.run(container);
    const [container] = this.#spec.containers;
    this.#mount(container);
    const { argv, env } = this.#command(container, container.args);
    const log = openSync(`${this.claim}.log`, 'a');
    // The node exits when the IPC channel closes, so it cannot outlive the test.
    env['QUORATE_DEV_CHILD'] = '1';
    this.#process = spawn(process.execPath, argv, { env, stdio: ['ignore', log, log, 'ipc'] });
    closeSync(log);
  }

  /** Waits until the probe passes. Fails with the end of the log if it does not, at once if the node has exited. */
  async untilPasses(probe: ProbeName, timeoutMs: number): Promise<void> {
    const exit = () => this.#process?.exitCode ?? this.#process?.signalCode ?? null;
    try {
      await until(probe, timeoutMs, async () => exit() !== null || this.passes(probe), PROBE_INTERVAL_MS);
      if (exit() !== null) throw new Error(`exited with ${exit()}`);
    } catch (error) {
      throw new Error(`${this.name}: ${error}\n${readFileSync(`${this.claim}.log`, 'utf8').slice(-4_000)}`);
    }
  }

  async kill(): Promise<void> {
    if (this.#process?.kill('SIGKILL')) await once(this.#process, 'exit');
  }

  /** Runs `quorate` like `kubectl exec`, and returns its output. */
  async exec(args: readonly string[], container = this.#spec.containers[0]): Promise<string> {
    const { argv, env } = this.#command(container, args);
    return (await promisify(execFile)(process.execPath, argv, { env })).stdout;
  }

  async passes(probe: ProbeName): Promise<boolean> {
    const [container] = this.#spec.containers;
    const { scheme, port, path } = container[probe].httpGet;
    const url = `${scheme}://${this.ip}:${container.ports.find(({ name }) => name === port)?.containerPort}${path}`;
    const [response] = await once(get(url, { rejectUnauthorized: false }), 'response');
    return response.resume().statusCode === 200;
  }

  #localize(text: string): string {
    return text.replace(/\/(etc|var)\//g, `${this.#root}$&`).replaceAll('0.0.0.0', this.ip);
  }

  #volumePath(name: string): string {
    const isEphemeral = this.#spec.volumes.some((volume) => volume.name === name && !volume.persistentVolumeClaim);
    return isEphemeral ? join(this.#dir, name) : this.claim;
  }

  #fill(dir: string, { configMap, secret, projected }: VolumeSource): void {
    mkdirSync(dir, { recursive: true });
    for (const source of projected?.sources ?? []) this.#fill(dir, source);
    if (configMap !== undefined) {
      const { data } = find(this.#manifests, 'ConfigMap', configMap.name);
      for (const [key, text] of Object.entries(data)) writeFileSync(join(dir, key), this.#localize(text));
    }
    if (secret !== undefined) {
      const { data } = find(this.#manifests, 'Secret', secret.name ?? secret.secretName);
      for (const { key, path } of secret.items ?? Object.keys(data).map((key) => ({ key, path: key }))) {
        writeFileSync(join(dir, path), Buffer.from(data[key]!, 'base64'), { mode: 0o440 });
      }
    }
  }

  /** Returns a function that unmounts the volumes. */
  #mount({ volumeMounts }: Container): () => void {
    for (const { name, mountPath, subPath = '' } of volumeMounts) {
      mkdirSync(dirname(this.#root + mountPath), { recursive: true });
      symlinkSync(join(this.#volumePath(name), subPath), this.#root + mountPath);
    }
    return () => {
      for (const { mountPath } of volumeMounts.toReversed()) unlinkSync(this.#root + mountPath);
    };
  }

  #command(container: Container, args: readonly string[]) {
    // All pods share a host, as on a development cluster.
    const fields: Record<string, string> = {
      'metadata.name': this.name,
      'spec.nodeName': 'worker',
      "metadata.labels['topology.kubernetes.io/zone']": this.zone,
    };
    const env: NodeJS.ProcessEnv = { ...nodeEnvironment(), POD_IP: this.ip, DNS_RECORDS: this.#dnsRecords };
    const expand = (text: string) => this.#localize(text).replace(/\$\((\w+)\)/g, (all, name) => env[name] ?? all);
    for (const { name, value = '', valueFrom } of container.env) {
      const { fieldRef, configMapKeyRef: ref } = valueFrom ?? {};
      if (ref !== undefined) env[name] = find(this.#manifests, 'ConfigMap', ref.name).data[ref.key];
      else env[name] = fieldRef === undefined ? expand(value) : fields[fieldRef.fieldPath];
    }
    return { argv: ['--require', join(import.meta.dirname, 'cluster-dns.cjs'), PROGRAM, ...args.map(expand)], env };
  }
}

/** The form for a reshard. */
import { useRef, useState } from 'preact/hooks';
import {
  MAX_CLUSTER_REPLICAS,
  MAX_CLUSTER_SHARDS,
  MAX_PLAN_LATENCY_MS,
  RESHARD_METHODS,
  SHARE_BY,
} from '../../api/limits/cluster-limits.ts';
import { plural } from '../lib/format.ts';
import { useAction } from '../lib/hooks.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { Button, Field, Form, Select } from '../ui/controls.tsx';
import { Card } from '../ui/layout.tsx';
import { ErrorNotice } from '../ui/states.tsx';
import { type Preview, type PreviewProps, PreviewSummary, previewOf } from './preview.tsx';

interface PlannerProps extends Omit<PreviewProps, 'preview'> {
  preview: Preview | null;
  onPreview(preview: Preview | null): void;
}

const UNCHANGED = 'as before';
const SPEEDS = ['clients first', 'fast'];

const optional = (text: string, unit = 1) => (text === '' ? undefined : Math.round(Number(text) * unit));

export function Planner({ preview, isBusy, onPreview, onStarted }: PlannerProps) {
  const { client } = useSession();
  const { cluster } = useCluster();
  const { run, pending, error } = useAction();
  const initial = {
    shards: String(cluster.shards.length),
    replicas: '',
    by: UNCHANGED,
    method: 'auto',
    rate: '',
    latency: '',
    speed: 'clients first',
  };
  // Until it is edited or previewed, the number of shards follows the cluster. An old number would ask for a change.
  const [entered, setEntered] = useState<Partial<typeof initial>>({});
  const form = { ...initial, ...entered };
  const fast = form.speed === 'fast';
  const edits = useRef(0);
  const bind = (name: keyof typeof form) => ({
    value: form[name],
    onChange(value: string) {
      edits.current++;
      setEntered({ ...entered, [name]: value });
      onPreview(null);
    },
  });
  async function dryRun() {
    // The field shows the current number of shards. Sending that would even them out, when only the replicas are to change.
    const keepsShards = form.replicas !== '' && Number(form.shards) === cluster.shards.length;
    const spec = {
      shards: keepsShards ? undefined : Number(form.shards),
      replicas: optional(form.replicas),
      by: SHARE_BY.find((quantity) => quantity === form.by),
      method: RESHARD_METHODS.find((method) => method === form.method),
      maxRateBytes: optional(form.rate, 2 ** 20),
      maxLatencyMs: fast ? undefined : optional(form.latency),
      fast,
    };
    if (!keepsShards) setEntered(form);
    const editsBefore = edits.current;
    const result = await previewOf({
      question: spec.shards === undefined ? 'Change the replicas?' : `Reshard to ${plural(spec.shards, 'shard')}?`,
      action: 'Start resharding',
      send: (options) => client.admin.reshard({ ...spec, ...options }),
    });
    // The preview of earlier values must not appear below a form that has been edited since.
    if (edits.current === editsBefore) onPreview(result);
  }
  return (
    <Card title="New plan" subtitle="A preview changes nothing.">
      <Form onSubmit={() => run(dryRun)}>
        <div class="fields">
          <Field label="Shards" {...bind('shards')}>
            {(control) => <input {...control} type="number" min={1} max={MAX_CLUSTER_SHARDS} required />}
          </Field>
          <Field label="Replicas" {...bind('replicas')}>
            {(control) => (
              <input {...control} type="number" min={1} max={MAX_CLUSTER_REPLICAS} placeholder="Unchanged" />
            )}
          </Field>
          <Select label="Balance by" options={[UNCHANGED, ...SHARE_BY]} {...bind('by')} />
          <Select label="Method" options={RESHARD_METHODS} {...bind('method')} />
          <Select label="Speed" options={SPEEDS} {...bind('speed')} />
          <Field label="Latency limit (ms)" {...bind('latency')} value={fast ? '' : form.latency}>
            {(control) => (
              <input
                {...control}
                type="number"
                min={1}
                max={MAX_PLAN_LATENCY_MS}
                disabled={fast}
                placeholder={fast ? 'None' : 'As on nodes'}
              />
            )}
          </Field>
          <Field label="Copy limit (MiB/s)" {...bind('rate')}>
            {(control) => <input {...control} type="number" min={0.001} step="any" placeholder="None" />}
          </Field>
          <Button type="submit" class={preview ? '' : 'primary'} disabled={isBusy} aria-busy={pending}>
            Preview
          </Button>
        </div>
      </Form>
      <ErrorNotice error={error} />
      {preview && <PreviewSummary preview={preview} isBusy={isBusy} onPreview={onPreview} onStarted={onStarted} />}
    </Card>
  );
}

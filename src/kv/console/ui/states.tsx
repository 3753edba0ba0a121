/** Notices, and the empty, loading and error states. */
import type { ComponentChildren } from 'preact';
import { sentence } from '../lib/format.ts';
import type { Query } from '../lib/query.ts';
import { Button } from './controls.tsx';
import { Icon, type IconName } from './icon.tsx';
import type { Tone } from './indicators.tsx';

export const Notice = ({ tone, children }: { tone: Tone; children: ComponentChildren }) => (
  <div class={`notice ${tone}`} role={tone === 'error' ? 'alert' : 'status'}>
    <Icon name={tone} />
    <div>{children}</div>
  </div>
);

export const ErrorNotice = ({ error }: { error: Error | undefined }) =>
  error && <Notice tone="error">{sentence(error.message)}</Notice>;

export const Empty = ({ icon, title, children }: { icon: IconName; title: string; children?: ComponentChildren }) => (
  <div class="empty">
    <Icon name={icon} />
    <strong>{title}</strong>
    {children}
  </div>
);

export const UpdateFailure = ({ error, what }: { error: Error | undefined; what: string }) =>
  error && (
    <Notice tone="warning">
      Cannot update {what}. {sentence(error.message)}
    </Notice>
  );

interface LoadedProps<T> {
  query: Query<T>;
  /** Completes "Cannot load". */
  what: string;
  children: (data: T) => ComponentChildren;
}

/** Renders the data of a query once there is any. After a failure, the last data stays below a warning. */
export function Loaded<T>({ query: { data, error, refresh }, what, children }: LoadedProps<T>) {
  if (data !== undefined) {
    return (
      <>
        <UpdateFailure error={error} what={what} />
        {children(data)}
      </>
    );
  }
  if (error === undefined) return <div class="skeleton" role="status" aria-label={`Loading ${what}`} />;
  return (
    <Empty icon="warning" title={`Cannot load ${what}`}>
      <p role="alert">{sentence(error.message)}</p>
      <Button onClick={refresh}>Try again</Button>
    </Empty>
  );
}

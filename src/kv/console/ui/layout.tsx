/** The building blocks of a page. */
import type { ComponentChildren } from 'preact';
import { useEffect } from 'preact/hooks';

interface SectionProps {
  title: string;
  subtitle?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

const Header = ({ subtitle, actions, children }: Omit<SectionProps, 'title'>) => (
  <header class="header">
    <div>
      {children}
      {subtitle && <p class="muted">{subtitle}</p>}
    </div>
    {actions && <div class="row">{actions}</div>}
  </header>
);

export function Page({ title, children, ...header }: SectionProps) {
  useEffect(() => {
    document.title = `${title} · Quorate`;
  }, [title]);
  return (
    <>
      <Header {...header}>
        <h1>{title}</h1>
      </Header>
      {children}
    </>
  );
}

export const Card = ({ title, children, ...header }: SectionProps) => (
  <section class="card" aria-label={title}>
    <Header {...header}>
      <h2>{title}</h2>
    </Header>
    {children}
  </section>
);

/** Labelled values side by side. Those that are undefined or false are left out. */
export const Facts = ({ facts }: { facts: Record<string, ComponentChildren> }) => (
  <dl class="facts">
    {Object.entries(facts)
      .filter(([, value]) => value !== undefined && value !== false)
      .map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
  </dl>
);

export const Scrollable = ({ children }: { children: ComponentChildren }) => (
  // biome-ignore lint/a11y/noNoninteractiveTabindex: Safari scrolls only focusable elements by keyboard
  <div class="scrollable" tabIndex={0}>
    {children}
  </div>
);

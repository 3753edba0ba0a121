/** The building blocks of a page. */
import type { ComponentChildren } from 'preact';
import { useEffect, useRef } from 'preact/hooks';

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

/** A card whose top is further down than this share of the window shows little more than its title. */
const LOWEST_VISIBLE_TOP = 0.75;

/** With `reveal`, the card scrolls into view when it appears or gets another title. Set it on what the user has selected. */
export function Card({ title, reveal = false, children, ...header }: SectionProps & { reveal?: boolean }) {
  const card = useRef<HTMLElement>(null);
  useEffect(() => {
    if (!reveal || card.current === null) return;
    const { top } = card.current.getBoundingClientRect();
    if (top < 0 || top > LOWEST_VISIBLE_TOP * innerHeight) card.current.scrollIntoView();
  }, [reveal, title]);
  return (
    <section ref={card} class="card" aria-label={title}>
      <Header {...header}>
        <h2>{title}</h2>
      </Header>
      {children}
    </section>
  );
}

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

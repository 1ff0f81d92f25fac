// A row of key figures.

/** Each item is a label and its value. */
export function Stats({ items }: { items: [string, string][] }) {
  return (
    <dl class="card stats">
      {items.map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

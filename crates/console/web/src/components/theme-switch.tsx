// Buttons for the light, dark and system themes.

import { Monitor, Moon, Sun } from "lucide-preact";
import { useState } from "preact/hooks";
import { applyTheme, storedTheme, type Theme } from "../theme";

const THEMES = [
  { theme: "light", label: "Light theme", Icon: Sun },
  { theme: "system", label: "System theme", Icon: Monitor },
  { theme: "dark", label: "Dark theme", Icon: Moon },
] as const;

export function ThemeSwitch() {
  const [current, setCurrent] = useState(storedTheme);
  const choose = (theme: Theme) => {
    applyTheme(theme);
    setCurrent(theme);
  };
  return (
    <div class="segments">
      {THEMES.map(({ theme, label, Icon }) => (
        <button key={theme} type="button" aria-label={label} title={label} aria-pressed={theme === current} onClick={() => choose(theme)}>
          <Icon />
        </button>
      ))}
    </div>
  );
}

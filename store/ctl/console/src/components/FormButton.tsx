// Buttons that open a dialog, and a dialog with a small form or a question.
import { useState, type ReactNode } from "react";
import { useWrite } from "../environment";
import { Dialog, Notice } from "./basics";

interface Opener {
  label: ReactNode;
  /** The accessible name, if the label does not say what the button acts on. */
  name?: string;
  small?: boolean;
}

export function DialogButton({
  label,
  name,
  small,
  children,
}: Opener & { children: (close: () => void) => ReactNode }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button className={small ? "small" : undefined} aria-label={name} onClick={() => setOpen(true)}>
        {label}
      </button>
      {isOpen && children(() => setOpen(false))}
    </>
  );
}

interface Form {
  title: string;
  submit: string;
  onSubmit: (fields: Record<string, string>) => Promise<unknown>;
  children: ReactNode;
}

function FormDialog({ title, submit, onSubmit, onClose, children }: Form & { onClose: () => void }) {
  const write = useWrite(onSubmit, onClose);
  return (
    <Dialog title={title} isBusy={write.isPending} onClose={onClose}>
      <form
        className="body"
        onSubmit={(event) => {
          event.preventDefault();
          write.start(Object.fromEntries(new FormData(event.currentTarget)) as Record<string, string>);
        }}
      >
        {children}
        {write.error && <Notice tone="bad">{write.error.message}</Notice>}
        <button className="primary" disabled={write.isPending}>
          {submit}
        </button>
      </form>
    </Dialog>
  );
}

export function FormButton({ label, small, ...form }: Omit<Opener, "name"> & Form) {
  return (
    <DialogButton label={label} name={small ? form.title : undefined} small={small}>
      {(close) => <FormDialog {...form} onClose={close} />}
    </DialogButton>
  );
}

export function Input({
  label,
  name,
  hint,
  isSecret,
}: {
  label: string;
  name: string;
  hint?: string;
  isSecret?: boolean;
}) {
  return (
    <label className="field">
      <span>{label}</span>
      <input
        name={name}
        type={isSecret ? "password" : "text"}
        autoComplete={isSecret ? "new-password" : "off"}
        placeholder={hint}
        required={hint === undefined}
        spellCheck={false}
        data-first-focus
      />
    </label>
  );
}

export function Select({ label, name, options }: { label: string; name: string; options: [string, string][] }) {
  return (
    <label className="field">
      <span>{label}</span>
      <select name={name} aria-label={label} required>
        {options.map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

// The list of subjects in the schema registry.

import { Braces, Plus } from "lucide-preact";
import { type Paged, url, useApi } from "../api";
import { Action } from "../components/action";
import { Filter } from "../components/filter";
import { Header } from "../components/header";
import { Name } from "../components/name";
import { Empty, Loaded, NoMatch } from "../components/states";
import { type Column, Table, usePaging } from "../components/table";
import { RegisterSchema } from "../dialogs/register-schema";
import { useSession } from "../session";

interface Subject {
  name: string;
}

const COLUMNS: Column<Subject>[] = [{ title: "Subject", cell: (it) => <Name section="schemas" name={it.name} />, class: "main" }];

export function Schemas() {
  const { hasRegistry } = useSession();
  return (
    <>
      <Header title="Schemas">
        {hasRegistry && (
          <Action label="Create schema" icon={Plus} class="primary">
            <RegisterSchema />
          </Action>
        )}
      </Header>
      {hasRegistry ? (
        <List />
      ) : (
        <Empty icon={Braces} title="No schema registry is configured">
          <p>Give the console the address of a registry, with this flag or the option console.registry.url:</p>
          <code class="command">milena console --registry-url http://127.0.0.1:8081</code>
        </Empty>
      )}
    </>
  );
}

function List() {
  const paging = usePaging();
  const subjects = useApi<Paged<Subject>>(url("schemas", paging));
  return (
    <>
      <div class="toolbar">
        <Filter label="Filter subjects" />
      </div>
      <Loaded from={subjects}>
        {(page) => {
          if (page.total > 0) return <Table label="Subjects" columns={COLUMNS} rows={page} id={(it) => it.name} />;
          if (paging.q) return <NoMatch what="subjects" />;
          return (
            <Empty icon={Braces} title="No schemas yet">
              <code class="command">milena schemas register orders-value order.avsc</code>
            </Empty>
          );
        }}
      </Loaded>
    </>
  );
}

// The list of groups of every type.

import { GroupList } from "../components/group-list";
import { Header } from "../components/header";

export function Groups() {
  return (
    <>
      <Header title="Groups" />
      <GroupList />
    </>
  );
}

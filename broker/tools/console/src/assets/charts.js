// Charts and the diagnosis of a group.

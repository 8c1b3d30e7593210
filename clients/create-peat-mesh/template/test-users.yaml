# `npm run dev` prints a login link for each of these users. Production never reads this file.
# `read` and `write` list collections, and the rules in mesh.yaml can check the roles.
users:
  anna:
    roles: [inspector]
    read: [inspections]
    write: [inspections]
  ben:
    roles: [supervisor]
    read: [inspections]
    write: [inspections]

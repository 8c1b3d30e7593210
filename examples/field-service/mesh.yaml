# Settings for `peat-mesh-node apply` or PEAT_APPLY_FILE, at a hub. The trucks get them from there.
collections:
  work-orders:
    # The prefix of an id is its truck. A driver's token has that truck as a role.
    rule:
      read: prefix in auth.roles || "dispatch" in auth.roles
      write: prefix in auth.roles || "dispatch" in auth.roles
    schema:
      type: object
      required: [customer, state]
      properties:
        customer: {type: string, minLength: 2}
        task: {type: string}
        address: {type: string}
        due: {type: string, format: date-time}
        state: {enum: [open, done]}
        note: {type: string, maxLength: 500}
        photos: {type: array}
        cargo_celsius: {type: number}
  locations:
    history: latest

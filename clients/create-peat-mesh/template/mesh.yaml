# The node checks every edit against this file, whatever the app allows.
# While `npm run dev` runs, your changes apply as soon as you save.
collections:
  inspections:
    # What a valid inspection looks like, as a JSON Schema. To see it work, enter a score of -5.
    schema:
      type: object
      required: [title]
      properties:
        title: { type: string, maxLength: 100 }
        score: { type: number, minimum: 0, maximum: 100 }
        notes: { type: string }
        photos: { type: array }
        approved: { type: boolean }

    # Who may write what. `doc` is the stored document, and `new` is the document after the edit.
    # A supervisor may change everything. Everyone else must leave `approved` as it is, which means
    # that it has the same value as before, or is still missing.
    #
    # To protect another field, copy the line with `approved`, start the copy with `&&`, and change
    # the field's name in all four places.
    rule:
      write: >-
        "supervisor" in auth.roles ||
        (new.approved == doc.approved || !has(new.approved) && !has(doc.approved))

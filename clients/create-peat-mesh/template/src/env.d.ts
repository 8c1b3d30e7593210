interface ImportMetaEnv {
  /** The name of the browser's copy during development. It is undefined in a production build. */
  readonly PEAT_MESH_COPY?: string;
}

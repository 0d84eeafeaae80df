// The bundler turns these imports into files.
declare module "*.css";
declare module "*.svg" {
  const url: string;
  export default url;
}

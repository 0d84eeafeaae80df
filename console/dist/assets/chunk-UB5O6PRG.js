import{a as o}from"/console/assets/chunk-X7225FBH.js";var t=o(()=>import("/console/assets/CodeMirror-BUFAYBG6.js"));export{t as a};

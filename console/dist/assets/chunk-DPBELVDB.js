import{a as o}from"/console/assets/chunk-HVQENGLU.js";var t=o(()=>import("/console/assets/CodeMirror-ZO66SCYZ.js"));export{t as a};

import{a as o}from"/console/assets/chunk-VPJSYJG3.js";var t=o(()=>import("/console/assets/CodeMirror-ZO66SCYZ.js"));export{t as a};

import{a as o}from"/console/assets/chunk-KS23LK7J.js";var t=o(()=>import("/console/assets/CodeMirror-NRMGTLCB.js"));export{t as a};

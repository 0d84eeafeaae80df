import{a as o}from"/console/assets/chunk-JLQSJLV6.js";var t=o(()=>import("/console/assets/CodeMirror-NRMGTLCB.js"));export{t as a};

function n(i){try{JSON.parse(i)}catch{return i}let s=0,t=()=>`
${"  ".repeat(Math.min(s,20))}`;return i.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g,r=>((r==="{"||r==="[")&&(s+=1),(r==="}"||r==="]")&&(s-=1),/^[{[,]$/.test(r)?r+t():/^[}\]]$/.test(r)?t()+r:r===":"?": ":r.trim()))}export{n as a};

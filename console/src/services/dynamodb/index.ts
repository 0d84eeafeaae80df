import type { Service } from "../../shell/service.ts";

export const dynamodb: Service = {};

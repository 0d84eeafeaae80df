import type { Service } from "../shell/service.ts";
import { apiGateway } from "./api_gateway/index.ts";
import { backup } from "./backup/index.ts";
import { cluster } from "./cluster/index.ts";
import { cognito } from "./cognito/index.ts";
import { dax } from "./dax/index.ts";
import { dynamodb } from "./dynamodb/index.ts";
import { events } from "./events/index.ts";
import { experiments } from "./experiments/index.ts";
import { faults } from "./faults/index.ts";
import { globalTables } from "./global_tables/index.ts";
import { iam } from "./iam/index.ts";
import { lambda } from "./lambda/index.ts";
import { s3 } from "./s3/index.ts";
import { stepFunctions } from "./step_functions/index.ts";
import { streams } from "./streams/index.ts";
import { usage } from "./usage/index.ts";

/** The services, in the order of their entries in the navigation and of their tabs on a table's page. */
export const services: Service[] = [
  dynamodb,
  streams,
  lambda,
  apiGateway,
  events,
  stepFunctions,
  s3,
  cognito,
  backup,
  globalTables,
  dax,
  iam,
  usage,
  cluster,
  faults,
  experiments,
];

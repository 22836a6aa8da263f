// The transcript of a program: one line for each step, also after a step has failed.
const { inspect } = require("node:util");

exports.step = async (name, work) => {
  try {
    console.log(
      `${name}: ${inspect(JSON.parse(JSON.stringify((await work()) ?? null)), { depth: 9, breakLength: 200 })}`,
    );
  } catch (error) {
    console.log(`${name}: FAILED ${JSON.stringify([error.cause?.message, error.message, error.sql])}`);
  }
};

exports.steps = async (works) => {
  for (const [name, work] of Object.entries(works)) await exports.step(name, work);
};

// The error with which the work must fail.
exports.raised = (work) =>
  work.then(
    () => Promise.reject(new Error("no error")),
    (error) => error,
  );

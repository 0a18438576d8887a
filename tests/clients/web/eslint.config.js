// ESLint rules for the admin page's script, in addition to the type checker. ESLint runs in the script's directory, so its
// recommended rule set is resolved relative to the ESLint executable.
import { createRequire } from 'node:module';

const js = createRequire(process.argv[1])('@eslint/js');

export default [
  js.configs.recommended,
  {
    // The files are concatenated into one module. The type checker verifies names that are used across files.
    languageOptions: { sourceType: 'script', ecmaVersion: 2022 },
    linterOptions: { reportUnusedDisableDirectives: 'error' },
    rules: {
      'no-undef': 'off',
      'no-unused-vars': ['error', { vars: 'local' }],
      'no-redeclare': ['error', { builtinGlobals: false }],
      eqeqeq: 'error',
      'no-var': 'error',
      'prefer-const': 'error',
    },
  },
];
